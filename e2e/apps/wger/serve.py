"""Serves wger with its own settings. First it creates the tables, a small catalogue of exercises and foods, and the users."""

import hashlib
import os
from pathlib import Path
from urllib.parse import unquote, urlsplit

import django
import waitress
from django.conf import settings
from wger import settings_global

database = urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    **{name: value for name, value in vars(settings_global).items() if name.isupper()} | {
        "LOGGING": {"version": 1, "disable_existing_loggers": False, "root": {"level": "ERROR"}},  # waitress adds a handler
    },
    SECRET_KEY="for tests",
    ALLOWED_HOSTS=[os.environ["HOST"]],
    SITE_URL=f"http://{os.environ['HOST']}:{os.environ['PORT']}",
    MEDIA_ROOT=str(Path(__file__).parent),
    MEDIA_URL="/media/",
    EMAIL_BACKEND="django.core.mail.backends.dummy.EmailBackend",
    DATABASES={"default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": database.hostname,
        "PORT": database.port,
        "NAME": database.path[1:],
        "USER": database.username,
        "PASSWORD": unquote(database.password or ""),
        "CONN_MAX_AGE": None,
    }},
)
django.setup()

from django.apps import apps
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application


def create(model, **fields):
    return apps.get_model(model).objects.create(**fields)


call_command("migrate", verbosity=0)

# These are the fixtures of "wger bootstrap", without the large ones.
for fixture in (
    "gym languages groups users licenses days_of_week setting_repetition_units setting_weight_units gym_config equipment muscles categories gym-config gym-adminconfig"
).split():
    call_command("loaddata", fixture + ".json", verbosity=0)

ENGLISH, ARMS, ACCEPTED = 2, 8, "2"
for n in range(1, int(os.environ["CATALOGUE"]) + 1):
    base = create("exercises.ExerciseBase", id=n, category_id=ARMS)
    create("exercises.Exercise", id=n, exercise_base=base, name=f"Exercise {n}", language_id=ENGLISH)
    create("nutrition.Ingredient", id=n, name=f"Food {n}", language_id=ENGLISH, status=ACCEPTED, energy=165, protein=10, carbohydrates=20, fat=5)

# The API allows three log-ins a minute, so each user gets a token here.
for n in range(int(os.environ["USERS"])):
    user = create("auth.User", username=f"user{n}", email=f"user{n}@example.com")
    create("authtoken.Token", user=user, key=hashlib.sha256(user.email.encode()).hexdigest()[:40])

waitress.serve(get_wsgi_application(), host=os.environ["HOST"], port=os.environ["PORT"], connection_limit=10_000, asyncore_use_poll=True)
