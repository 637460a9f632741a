"""Runs the parts of the suite `undo`."""

from contextlib import ExitStack

import ceph
import parts
from cell_lab import CellLab
from lab import Lab
from part_suite import PartSuite, name_loopback
from processes import run


def main() -> None:
    name_loopback()
    suite = PartSuite(parts)
    options = suite.options
    # This namespace is the gateway of the external network.
    run("ip", "link", "add", "br-ex", "up", "address", "02:00:00:00:00:01", "type", "bridge")
    run("ip", "address", "add", "203.0.113.1/24", "dev", "br-ex")
    with ExitStack() as cleanup:
        cluster = CellLab(options.binary, options.tools, options.findings, suite.certificates, cleanup)
        ceph.start_cluster(cluster)
        ceph.start_manager(cluster)
        keyring = "/etc/ceph/ceph.client.mainstay.keyring"
        run(
            "ceph",
            "auth",
            "get-or-create",
            "client.mainstay",
            "mon",
            "profile rbd",
            "osd",
            "profile rbd",
            "-o",
            keyring,
        )
        suite.run(Lab)


if __name__ == "__main__":
    main()
