"""Runs the parts of the suite `sso`, which share one Keycloak."""

from contextlib import ExitStack
from functools import cache, partial

import keycloak
import parts
from lab import Lab
from part_suite import PartSuite


def main() -> None:
    suite = PartSuite(parts)
    with ExitStack() as servers:

        @cache
        def require_keycloak() -> None:
            log = suite.options.findings / "keycloak.log"
            servers.enter_context(keycloak.start(suite.options.tools / "keycloak", suite.certificates, log))

        suite.run(partial(Lab, require_keycloak=require_keycloak))


if __name__ == "__main__":
    main()
