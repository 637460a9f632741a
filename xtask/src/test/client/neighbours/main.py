"""Runs the parts of the suite `neighbours`."""

import socket
import sys
from pathlib import Path

import parts
from lab import Lab
from part_suite import PartSuite


def main() -> None:
    if not Path("/run/upper/etc").exists():
        sys.exit("the pages' commands change /etc, which needs an overlay: run `cargo xtask test --suite neighbours`")
    suite = PartSuite(parts)
    Path("/etc/hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()} ns1.example.com\n")
    suite.run(Lab)


if __name__ == "__main__":
    main()
