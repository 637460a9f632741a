"""A set of related resources with one name, for the pages to show."""

from typing import Any

from cloud import Api

Sample = dict[str, Any]


def create(api: Api, name: str, number: int) -> Sample:
    """A running server with a volume and a security group, on `private` and on its own network, which has a router."""
    group = api.create("/network/v2.0/security-groups", name=name, description=name)
    network = api.create("/network/v2.0/networks", name=name)
    cidr = f"10.{number + 1}.0.0/24"
    subnet = api.create("/network/v2.0/subnets", name=name, network_id=network, cidr=cidr, ip_version=4)
    gateway = {"network_id": api.cloud.external()}
    router = api.create("/network/v2.0/routers", name=name, external_gateway_info=gateway)
    api("PUT", f"/network/v2.0/routers/{router}/add_router_interface", {"subnet_id": subnet})
    networks, groups = [{"uuid": api.cloud.network}, {"uuid": network}], [{"name": name}, {"name": "default"}]
    server = api.server(name, networks=networks, security_groups=groups)
    volume = api.create("/volume/v3/volumes", name=name, size=1 + 9 * number)
    api.reaches(server, "ACTIVE")
    api.has_status(f"/volume/v3/volumes/{volume}", "available")
    api("POST", f"/compute/v2.1/servers/{server}/os-volume_attachments", {"volumeAttachment": {"volumeId": volume}})
    api.has_status(f"/volume/v3/volumes/{volume}", "in-use")
    api.reaches(server, "ACTIVE")
    actions = api("GET", f"/compute/v2.1/servers/{server}/os-instance-actions")["instanceActions"]
    return {
        "name": name,
        "number": number,
        "project": api.project,
        "user": api.user,
        "private": api.cloud.network,
        "group": group,
        "network": network,
        "subnet": subnet,
        "router": router,
        "image": api("POST", "/image/v2/images", {"name": name})["id"],
        "server": server,
        "node": api.cloud.admin.shown(server)["OS-EXT-SRV-ATTR:host"],
        "volume": volume,
        "request": actions[-1]["request_id"],
    }
