"""Serves I Hate Money, which creates its tables when it starts."""

import logging
import os

import waitress
from ihatemoney.run import create_app


class Settings:
    SQLALCHEMY_DATABASE_URI = os.environ["DATABASE_URL"].replace("postgres://", "postgresql://", 1)
    SECRET_KEY = "for tests"
    MAIL_SUPPRESS_SEND = True
    PASSWORD_HASH_METHOD = "pbkdf2:sha256:1"  # the usual one is slow on purpose


app = create_app(Settings)
logging.getLogger("waitress.queue").setLevel(logging.ERROR)
app.logger.disabled = False  # the migrations have switched it off
waitress.serve(app, host=os.environ["HOST"], port=os.environ["PORT"], connection_limit=10_000, asyncore_use_poll=True)
