"""Debian 12 has Zed. Its Neutron uses OVN."""

from lab import Lab
from packaged.walk import Walk


def check(lab: Lab) -> None:
    Walk(lab).run()
