"""The Django project around Oscar, with the settings that its manual recommends: creates the tables and a catalogue, and then serves."""

import os
from pathlib import Path
from urllib.parse import unquote, urlsplit

import django
import oscar
import oscar.defaults
import waitress
from django.conf import settings

database = urlsplit(os.environ["DATABASE_URL"])
defaults = {name: value for name, value in vars(oscar.defaults).items() if name.isupper()}
settings.configure(
    **defaults | {"OSCAR_PRODUCTS_PER_PAGE": 6},
    SECRET_KEY="for tests",
    ALLOWED_HOSTS=[os.environ["HOST"]],
    ROOT_URLCONF=__name__,
    SITE_ID=1,
    STATIC_URL="/static/",
    MEDIA_ROOT=str(Path(__file__).parent),
    EMAIL_BACKEND="django.core.mail.backends.dummy.EmailBackend",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],  # the usual one is slow on purpose
    AUTHENTICATION_BACKENDS=["oscar.apps.customer.auth_backends.EmailBackend", "django.contrib.auth.backends.ModelBackend"],
    HAYSTACK_CONNECTIONS={"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}},
    INSTALLED_APPS=oscar.INSTALLED_APPS + ["sorl.thumbnail"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
        "oscar.apps.basket.middleware.BasketMiddleware",
        "django.contrib.flatpages.middleware.FlatpageFallbackMiddleware",
    ],
    TEMPLATES=[{
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": [
            "django.template.context_processors.request",
            "django.contrib.auth.context_processors.auth",
            "django.contrib.messages.context_processors.messages",
            "oscar.apps.search.context_processors.search_form",
            "oscar.apps.checkout.context_processors.checkout",
            "oscar.apps.communication.notifications.context_processors.notifications",
            "oscar.core.context_processors.metadata",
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
        "ATOMIC_REQUESTS": True,
    }},
    LOGGING={"version": 1, "disable_existing_loggers": False, "root": {"level": "ERROR"}},  # waitress adds a handler
)
django.setup()

from django.apps import apps
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.urls import include, path

urlpatterns = [path("", include(apps.get_app_config("oscar").urls[0]))]


def create(model, **fields):
    return apps.get_model(model).objects.create(**fields)


call_command("migrate", verbosity=0)

create("address.Country", iso_3166_1_a2="GB", printable_name="United Kingdom", name="United Kingdom", is_shipping_country=True)
books = create("catalogue.ProductClass", name="Book")
partner = create("partner.Partner", name="Warehouse")
category = apps.get_model("catalogue.Category").objects.add_root({"name": "Books"})
create("offer.Range", name="Books", is_public=True, includes_all_products=True)  # the other lists of products need a search engine
for n in range(1, int(os.environ["PRODUCTS"]) + 1):
    product = create("catalogue.Product", id=n, title=f"Book {n}", slug="book", product_class=books)
    product.categories.add(category)
    create("partner.StockRecord", product=product, partner=partner, partner_sku=n, price=5 + n, num_in_stock=1_000_000)
    create("analytics.ProductRecord", product=product)  # two first visitors at once would both insert it, and one would fail

waitress.serve(get_wsgi_application(), host=os.environ["HOST"], port=os.environ["PORT"], connection_limit=10_000, asyncore_use_poll=True)
