"""libvirt, and Open vSwitch with its userspace datapath, which needs no kernel module."""

import re
import uuid

from packaged.root import Root
from processes import run, wait_for
from source import BRIDGES

SECRET = str(uuid.uuid4())
MAPPINGS = ",".join(f"{physnet}:{bridge.replace('br-', 'ovs-')}" for physnet, bridge in BRIDGES.items())
QEMU_SETTINGS = """user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
namespaces = []
dynamic_ownership = 0
remember_owner = 0
"""


def wait_for_command(root: Root, *words: str) -> None:
    wait_for(words[0], lambda: root.run("sh", "-c", '"$@" > /dev/null 2>&1 && echo yes || true', "sh", *words), 180)


def start_libvirt(root: Root) -> None:
    root.run("sh", "-c", "id libvirt-qemu || useradd --system libvirt-qemu")
    root.write("/etc/libvirt/qemu.conf", QEMU_SETTINGS)
    root.write("/etc/libvirt/libvirtd.conf", 'auth_unix_rw = "none"\nauth_unix_ro = "none"\nkeepalive_interval = -1\n')
    for daemon in ("virtlogd", "libvirtd"):
        root.start(daemon, daemon)
    root.write("/srv/secret.xml", f"<secret><uuid>{SECRET}</uuid><usage type='ceph'><name>a</name></usage></secret>")
    root.write("/srv/key", run("ceph", "auth", "get-key", "client.admin"))
    wait_for_command(root, "virsh", "secret-define", "/srv/secret.xml")
    root.run("virsh", "secret-set-value", SECRET, "--file", "/srv/key")


def start_database(root: Root, name: str, schema: str, socket: str) -> None:
    root.run("mkdir", "-p", socket.rsplit("/", 1)[0])
    root.run("ovsdb-tool", "create", f"/srv/{name}.db", f"/usr/share/{schema}.ovsschema")
    root.start(name, "ovsdb-server", f"/srv/{name}.db", f"--remote=punix:{socket}")


def start_switch(root: Root) -> None:
    """Connects one bridge to each physical network."""
    start_database(root, "ovsdb", "openvswitch/vswitch", "/run/openvswitch/db.sock")
    wait_for_command(root, "ovs-vsctl", "--no-wait", "init")
    root.start("vswitchd", "ovs-vswitchd", "--pidfile", "--disable-system")
    for physical in BRIDGES.values():
        bridge = physical.replace("br-", "ovs-")
        root.run("ovs-vsctl", "add-br", bridge, "--", "set", "bridge", bridge, "datapath_type=netdev")
        root.run("ovs-vsctl", "add-port", bridge, f"{physical}-peer")
        # This datapath completes no checksums.
        run("ethtool", "--offload", f"{physical}-nic", "tx", "off")


def start_ovn(root: Root) -> None:
    for side in ("nb", "sb"):
        start_database(root, f"ovn-{side}", f"ovn/ovn-{side}", f"/run/ovn/ovn{side}_db.sock")
        wait_for_command(root, f"ovn-{side}ctl", "init")
    chassis = str(uuid.uuid4())
    gateway = [f'ovn-bridge-mappings="{MAPPINGS}"', "ovn-cms-options=enable-chassis-as-gw"]
    settings = [f"system-id={chassis}", "hostname=old-1", "ovn-remote=unix:/run/ovn/ovnsb_db.sock", *gateway]
    settings += ["ovn-encap-type=geneve", "ovn-encap-ip=127.0.0.1", "ovn-bridge-datapath-type=netdev"]
    root.run("ovs-vsctl", "set", "open", ".", *(f"external_ids:{setting}" for setting in settings))
    for daemon in ("ovn-northd", "ovn-controller"):
        root.start(daemon, daemon)
    # Zed reads them from a column that this OVN no longer fills.
    wait_for_command(root, "ovn-sbctl", "set", "chassis", chassis, *(f"external_ids:{setting}" for setting in gateway))
    # With OVN, nothing tells Nova which datapath to give the bridge.
    constants = root.locate("/usr/lib/python3/dist-packages/vif_plug_ovs/constants.py")
    constants.write_text(re.sub(r"(?m)^(OVS_DATAPATH_SYSTEM =).*", r"\1 'netdev'", constants.read_text()))
