"""Runs the parts of the suite `sso`. A failed part does not stop the others."""

import argparse
import importlib
import pkgutil
import socket
import sys
import time
import traceback
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import keycloak
import parts
from lab import Lab
from processes import run
from web import Certificates


def main() -> None:
    known = [module.name for module in pkgutil.iter_modules(parts.__path__)]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("tools", type=Path)
    parser.add_argument("findings", type=Path, help="a new directory for homes, logs and screenshots")
    parser.add_argument("parts", nargs="*", default=known, help=", ".join(known))
    options = parser.parse_args()
    # Samba listens on fixed ports, and Keycloak has a known password.
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("this suite needs a network namespace with only loopback: run `cargo xtask test --suite sso`")
    run("ip", "link", "set", "lo", "up")
    options.findings.mkdir()
    certificates = Certificates(options.findings)
    certificates.create()
    failed = []
    with ExitStack() as servers:

        @cache
        def require_keycloak() -> None:
            log = options.findings / "keycloak.log"
            servers.enter_context(keycloak.start(options.tools / "keycloak", certificates, log))

        for name in options.parts:
            print(f"--- {name}", flush=True)
            started = time.monotonic()
            try:
                with ExitStack() as cleanup:
                    lab = Lab(
                        options.binary, options.tools, options.findings / name, certificates, cleanup, require_keycloak
                    )
                    lab.dir.mkdir()
                    importlib.import_module(f"parts.{name}").check(lab)
                print(f"{name} passed in {time.monotonic() - started:.0f} s", flush=True)
            except Exception:
                traceback.print_exc()
                failed.append(name)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}; logs are in {options.findings}")


if __name__ == "__main__":
    main()
