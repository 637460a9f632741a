"""The command line of a suite whose parts are the modules of a package. A failed part does not stop the others."""

import argparse
import importlib
import pkgutil
import socket
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from types import ModuleType

from cell_lab import CellLab
from processes import run
from web import Certificates


def name_loopback(*names: str) -> None:
    """Rewrites /etc/hosts, for the suites whose servers are configured in /etc."""
    if not Path("/run/upper/etc").exists():
        sys.exit("this suite changes /etc, which needs an overlay: run it with `cargo xtask test --suite`")
    Path("/etc/hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()} {' '.join(names)}\n")


def enable_loopback() -> None:
    # The servers listen on fixed ports, and have known passwords.
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("this suite needs a network namespace with only loopback: run it with `cargo xtask test --suite`")
    run("ip", "link", "set", "lo", "up")


class PartSuite:
    def __init__(self, parts: ModuleType) -> None:
        known = [module.name for module in pkgutil.iter_modules(parts.__path__)]
        parser = argparse.ArgumentParser(description=parts.__doc__)
        parser.add_argument("binary", type=Path)
        parser.add_argument("tools", type=Path)
        parser.add_argument("findings", type=Path, help="a new directory for homes, logs and screenshots")
        parser.add_argument("parts", nargs="*", default=known, help=", ".join(known))
        self.options = parser.parse_args()
        self.package = parts.__name__
        enable_loopback()
        self.options.findings.mkdir()
        self.certificates = Certificates(self.options.findings)
        self.certificates.create()

    def run(self, create_lab: Callable[[Path, Path, Path, Certificates, ExitStack], CellLab]) -> None:
        options = self.options
        failed = []
        for name in options.parts:
            print(f"--- {name}", flush=True)
            started = time.monotonic()
            try:
                with ExitStack() as cleanup:
                    lab = create_lab(options.binary, options.tools, options.findings / name, self.certificates, cleanup)
                    lab.dir.mkdir()
                    importlib.import_module(f"{self.package}.{name}").check(lab)
                print(f"{name} passed in {time.monotonic() - started:.0f} s", flush=True)
            except Exception:
                traceback.print_exc()
                failed.append(name)
        if failed:
            sys.exit(f"failed: {', '.join(failed)}; logs are in {options.findings}")
