"""Runs the parts of the suite `takeover`."""

from contextlib import ExitStack
from functools import partial

import parts
from cell_lab import CellLab
from lab import Lab, create_bridges
from packaged.source import RELEASES, PackagedSource
from part_suite import PartSuite, name_loopback
from source import Source


def main() -> None:
    name_loopback()
    suite = PartSuite(parts)
    options = suite.options
    create_bridges()
    with ExitStack() as cleanup:
        lab = CellLab(options.binary, options.tools, options.findings, suite.certificates, cleanup)
        source = PackagedSource(lab, options.parts[0]) if options.parts[0] in RELEASES else Source(lab)
        source.start()
        suite.run(partial(Lab, source=source))


if __name__ == "__main__":
    main()
