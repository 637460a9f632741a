"""A Ceph cluster without authentication, in /etc/ceph, and its gateway on localhost, with and without TLS."""

import uuid
from pathlib import Path

from lab import Lab, wait_for_port
from processes import run

MONITOR = "[v2:127.0.0.1:3300]"


def start_cluster(lab: Lab) -> None:
    cluster = str(uuid.uuid4())
    tls = f"ssl_certificate={lab.certificates.certificate} ssl_private_key={lab.certificates.key}"
    Path("/etc/ceph/ceph.conf").write_text(f"""[global]
fsid = {cluster}
mon host = {MONITOR}
public addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
mon data = {lab.dir}/mon
mon data avail crit = 1
osd data = {lab.dir}/osd
osd objectstore = memstore
osd pool default size = 1
osd pool default pg num = 8
osd crush chooseleaf type = 0
run dir = /run
crash dir = {lab.dir}
log file = {lab.dir}/$name.log
mon cluster log file = {lab.dir}/cluster.log
rgw data = {lab.dir}

[client]
rgw frontends = beast endpoint=127.0.0.1:80 ssl_endpoint=127.0.0.1:443 {tls}
""")
    run("monmaptool", "--create", "--fsid", cluster, "--addv", "a", MONITOR, lab.dir / "monmap")
    run("ceph-mon", "--mkfs", "-i", "a", "--monmap", lab.dir / "monmap")
    lab.start_server("ceph-mon", "-f", "-i", "a")
    osd = str(uuid.uuid4())
    run("ceph", "osd", "new", osd)
    (lab.dir / "osd").mkdir()
    run("ceph-osd", "-i", "0", "--mkfs", "--osd-uuid", osd)
    lab.start_server("ceph-osd", "-f", "-i", "0")


def start_gateway(lab: Lab) -> None:
    lab.start_server("radosgw", "-f", "--name", "client.rgw.a")
    wait_for_port(443)
