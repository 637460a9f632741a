"""A Ceph cluster in /etc/ceph, and its gateway on localhost, with and without TLS."""

import uuid
from pathlib import Path

from cell_lab import CellLab
from processes import run, wait_for_port

MONITOR = "[v2:127.0.0.1:3300]"
ADMIN_KEYRING = "/etc/ceph/ceph.client.admin.keyring"


def create_key(daemon: str, directory: Path) -> None:
    directory.mkdir(exist_ok=True)
    capabilities = ["mon", "allow *", "osd", "allow *", "mgr", "allow *"]
    run("ceph", "auth", "get-or-create", daemon, *capabilities, "-o", directory / "keyring")


def start_cluster(lab: CellLab) -> None:
    cluster = str(uuid.uuid4())
    tls = f"ssl_certificate={lab.certificates.certificate} ssl_private_key={lab.certificates.key}"
    Path("/etc/ceph/ceph.conf").write_text(f"""[global]
fsid = {cluster}
mon host = {MONITOR}
public addr = 127.0.0.1
mon data = {lab.dir}/mon
mon data avail crit = 1
osd data = {lab.dir}/osd
osd objectstore = memstore
memstore device bytes = 1T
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
    run("ceph-authtool", "--create-keyring", ADMIN_KEYRING, "--gen-key", "-n", "mon.")
    capabilities = [word for daemon in ("mon", "osd", "mgr") for word in ("--cap", daemon, "allow *")]
    run("ceph-authtool", ADMIN_KEYRING, "--gen-key", "-n", "client.admin", *capabilities)
    run("ceph-mon", "--mkfs", "-i", "a", "--keyring", ADMIN_KEYRING, "--monmap", lab.dir / "monmap")
    lab.start_server("ceph-mon", "-f", "-i", "a")
    osd = str(uuid.uuid4())
    run("ceph", "osd", "new", osd)
    create_key("osd.0", lab.dir / "osd")
    run("ceph-osd", "-i", "0", "--mkfs", "--osd-uuid", osd)
    lab.start_server("ceph-osd", "-f", "-i", "0")


def start_manager(lab: CellLab) -> None:
    """`ceph df` needs a manager, but none of its modules."""
    data = lab.dir / "mgr"
    create_key("mgr.a", data)
    lab.start_server("ceph-mgr", "-f", "-i", "a", "--mgr-data", data, "--mgr-module-path", data)


def start_gateway(lab: CellLab) -> None:
    create_key("client.rgw.a", lab.dir)
    lab.start_server("radosgw", "-f", "--name", "client.rgw.a")
    wait_for_port(443)
