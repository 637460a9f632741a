"""Horizon and its static files in one process, as a web server would offer them together."""

from collections.abc import Iterable
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from whitenoise import WhiteNoise

files: WSGIApplication = WhiteNoise(get_wsgi_application(), root=settings.STATIC_ROOT, prefix=settings.STATIC_URL)


def application(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    # One of Horizon's templates is asked for with two slashes in a row, which web servers take for one.
    while "//" in environ["PATH_INFO"]:
        environ["PATH_INFO"] = environ["PATH_INFO"].replace("//", "/")
    return files(environ, start_response)
