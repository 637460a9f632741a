"""Runs the parts of the suite `neighbours`."""

import parts
from lab import Lab
from part_suite import PartSuite, name_loopback


def main() -> None:
    name_loopback("ns1.example.com")
    PartSuite(parts).run(Lab)


if __name__ == "__main__":
    main()
