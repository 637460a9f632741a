"""Horizon's own settings, with those that an operator has to fill in."""

import os
import secrets
from pathlib import Path

import yaml
from openstack_dashboard.settings import *  # noqa: F403

WEBROOT = "/"
ALLOWED_HOSTS = ["127.0.0.1"]
SECRET_KEY = secrets.token_hex()
STATIC_ROOT = os.environ["HORIZON_FILES"]
COMPRESS_OFFLINE = True
# Its files are made before there is a cloud.
if clouds := os.environ.get("HORIZON_CLOUDS"):
    cloud = yaml.safe_load(Path(clouds).read_text())["clouds"]["mainstay"]
    OPENSTACK_KEYSTONE_URL = cloud["auth"]["auth_url"]
    OPENSTACK_SSL_CACERT = cloud["cacert"]
if provider := os.environ.get("HORIZON_IDENTITY_PROVIDER"):
    WEBSSO_ENABLED = True
    WEBSSO_CHOICES = [("credentials", "Password"), ("openid", "Any provider"), ("company", "Company login")]
    WEBSSO_IDP_MAPPING = {"company": (provider, "openid")}
# One process with threads shares its memory; more of them would need a memcached.
CACHES = {"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache", "OPTIONS": {"MAX_ENTRIES": 10000}}}
TIME_ZONE = "UTC"
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"], "level": "WARNING"},
}
