"""Debian 13 has Epoxy. Its Neutron uses the agents of Open vSwitch."""

from lab import Lab
from packaged.walk import Walk


def check(lab: Lab) -> None:
    Walk(lab).run()
