"""The Django project around django-todo: creates the tables and the accounts, and then serves."""

import os
from pathlib import Path
from urllib.parse import unquote, urlsplit

import django
import waitress
from django.conf import settings

database = urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    SECRET_KEY="for tests",
    ALLOWED_HOSTS=[os.environ["HOST"]],
    ROOT_URLCONF=__name__,
    SITE_ID=1,
    STATIC_URL="/static/",
    USE_TZ=False,
    LOGIN_REDIRECT_URL="/todo/",
    EMAIL_BACKEND="django.core.mail.backends.dummy.EmailBackend",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],  # the usual one is slow on purpose
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions", "messages", "sites")]
    + ["dal", "dal_select2", "todo"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[{
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "DIRS": [Path(__file__).parent],
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": [
            "django.contrib.auth.context_processors.auth",
            "django.contrib.messages.context_processors.messages",
        ]},
    }],
    DATABASES={"default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": database.hostname,
        "PORT": database.port,
        "NAME": database.path[1:],
        "USER": database.username,
        "PASSWORD": unquote(database.password or ""),
        "CONN_MAX_AGE": None,
    }},
    LOGGING={"version": 1, "disable_existing_loggers": False, "root": {"level": "ERROR"}},  # waitress adds a handler
)
django.setup()

from django.contrib.auth.models import Group, User
from django.contrib.auth.views import LoginView
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.urls import include, path

urlpatterns = [path("login/", LoginView.as_view(template_name="base.html")), path("todo/", include("todo.urls"))]

call_command("migrate", verbosity=0)

# django-todo has no sign-up: an administrator creates the accounts and the groups.
for n in range(int(os.environ["USERS"])):
    team, _ = Group.objects.get_or_create(name=f"team {n // int(os.environ['TEAM_SIZE'])}")
    User.objects.create_user(f"user{n}", f"user{n}@example.com", "secret", is_staff=True).groups.add(team)

waitress.serve(get_wsgi_application(), host=os.environ["HOST"], port=os.environ["PORT"], connection_limit=10_000, asyncore_use_poll=True)
