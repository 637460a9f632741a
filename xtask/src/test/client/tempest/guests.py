"""Prepares a cell with real guests for tests that send traffic."""

from base64 import b64encode
from pathlib import Path

from cloud import Cloud
from processes import run, wait_for


def connect_external_network(cloud: Cloud) -> None:
    """Creates the network `public` on a bridge of this network namespace, which has no other route."""
    run("ip", "link", "add", "br-ex", "up", "type", "bridge")
    run("ip", "address", "add", "203.0.113.1/24", "dev", "br-ex")
    cloud.operator("config", "set", "network.physnets", "physnet1:br-ex")
    external = {"router:external": True, "provider:network_type": "flat", "provider:physical_network": "physnet1"}
    network = cloud.admin.create("/network/v2.0/networks", name="public", **external)
    cloud.admin.create("/network/v2.0/subnets", network_id=network, cidr="203.0.113.0/24", ip_version=4)


def build_image(cloud: Cloud, script: Path) -> str:
    """A public snapshot of `tiny` after `script`, which ends by powering off."""
    server = cloud.admin.server("template", user_data=b64encode(script.read_bytes()).decode())
    path = f"/compute/v2.1/servers/{server}"
    wait_for("the image's script", lambda: cloud.admin.shown(server)["status"] == "SHUTOFF", 300)
    image = str(cloud.admin("POST", f"{path}/action", {"createImage": {"name": "prepared"}})["image_id"])
    wait_for("the snapshot", lambda: cloud.admin("GET", f"/image/v2/images/{image}")["status"] == "active")
    cloud.admin("PATCH", f"/image/v2/images/{image}", [{"op": "replace", "path": "/visibility", "value": "public"}])
    cloud.admin("DELETE", path)
    return image
