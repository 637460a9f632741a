"""Recently deleted, and Undo after a deletion."""

from chromium import until
from cloud import Api, Cloud
from look import TWO_SCREENS, look
from person import Person, Values
from sample import Sample

NETWORK = "/network/v2.0"
PAGES = ("/deleted",)


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    group = api.create(f"{NETWORK}/security-groups", name=sample["name"])
    api("DELETE", f"{NETWORK}/security-groups/{group}")


def undo(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("ulla", "foundry")
    network = api.create(f"{NETWORK}/networks", name="foundry-net")
    api.create(f"{NETWORK}/subnets", name="foundry-net", network_id=network, cidr="10.8.0.0/24", ip_version=4)
    servers = [
        api.server(f"render-{number}", networks=[{"uuid": network, "fixed_ip": f"10.8.0.1{number}"}])
        for number in (1, 2)
    ]
    for server in servers:
        api.reaches(server, "ACTIVE")

    def create_port(name: str) -> str:
        return api.create(f"{NETWORK}/ports", name=name, network_id=network, fixed_ips=[{"ip_address": "10.8.0.50"}])

    me.logs_in("ulla")
    me.goes("Servers")
    me.selects_all()
    me.presses_for_selection("Delete")
    me.sees("You can undo this for up to 24 hours")
    look(me, "delete-with-retention", TWO_SCREENS)
    me.submits()
    me.finds("Undo", ".notices button")
    me.picture("undo-offer")
    me.does("Undo")
    me.sees("Restored")
    for server in servers:
        api.reaches(server, "ACTIVE")

    me.goes("Recently deleted")
    me.sees("No deleted resources")
    group = api.create(f"{NETWORK}/security-groups", name="<b>ssh</b>")
    rule = {"direction": "ingress", "protocol": "tcp", "port_range_min": 22, "port_range_max": 22}
    api.create(f"{NETWORK}/security-group-rules", security_group_id=group, **rule)
    address = api.create(f"{NETWORK}/floatingips", floating_network_id=cloud.external())
    port = create_port("old-port")
    for path in (f"security-groups/{group}", f"floatingips/{address}", f"ports/{port}"):
        api("DELETE", f"{NETWORK}/{path}")
    me.sees_row("old-port", "Port")
    look(me, "recently-deleted", TWO_SCREENS)

    me.does("Undo deletions")
    me.sees("Security group <b>ssh</b>", "Firewall rules that return", "Public addresses that return")
    successor = create_port("new-port")
    me.sends()
    me.sees_error("The plan has changed")
    me.sees("Cannot be restored (1)", "10.8.0.50")
    look(me, "undo-plan", TWO_SCREENS, has_error=True)
    me.submits()
    me.sees("Not restored (1)")
    me.presses("Done")
    me.sees_column("Name", ["old-port"])

    api("DELETE", f"{NETWORK}/ports/{successor}")
    api("DELETE", f"{NETWORK}/security-groups/{group}")
    me.selects("old-port", "ssh")
    me.presses_for_selection("Restore")
    me.sees("Will be restored (2)")
    me.submits()
    me.sees_column("Name", ["new-port"])
    assert api("GET", f"{NETWORK}/ports/{port}")["port"]["name"] == "old-port"

    cloud.operator("bin", "retention", "--project", "foundry", "off")
    api("DELETE", f"{NETWORK}/ports/{port}")
    me.goes("Servers")
    me.opens("Delete", row="render-1")
    me.sees("This cannot be undone.")
    me.submits()
    me.sees_column("Name", ["render-2"])
    assert "Undo" not in me.text()

    me.logs_in_as_operator()
    me.goes("Recently deleted")
    me.does("Choose project", {"Project": "foundry"})
    me.sees("This project retains no deleted resources")
    me.does("Restore", row="new-port")
    until("the port", lambda: api("GET", f"{NETWORK}/ports?id={successor}")["ports"])


def undo_each(cloud: Cloud, me: Person) -> None:
    """Undo reverses all requests of a dialog, so that the bin is empty again."""
    api = cloud.tenant("udo", "pottery")
    networks = [api.create(f"{NETWORK}/networks", name=name) for name in ("routed", "unused")]
    subnets = [api.create(f"{NETWORK}/subnets", network_id=it, cidr="10.8.1.0/24", ip_version=4) for it in networks]
    router = api.create(f"{NETWORK}/routers", name="portal", external_gateway_info={"network_id": cloud.external()})
    api("PUT", f"{NETWORK}/routers/{router}/add_router_interface", {"subnet_id": subnets[0]})
    volume = api.create("/volume/v3/volumes", name="glazes", size=1)
    api.has_status(f"/volume/v3/volumes/{volume}", "available")
    snapshot = api.create("/volume/v3/snapshots", name="monday", volume_id=volume)
    api.has_status(f"/volume/v3/snapshots/{snapshot}", "available")
    server = api.server("easel", networks=[{"uuid": networks[0]}])
    api.reaches(server, "ACTIVE")
    api.create("/load-balancer/v2/lbaas/loadbalancers", name="gallery", vip_subnet_id=subnets[0])

    def delete_and_undo(page: str, row: str, values: Values | None = None) -> None:
        me.goes(page)
        me.does("Delete", values, row=row)
        me.does("Undo")
        me.sees("Restored")
        me.sees_row(row)
        left = api("GET", "/recycle-bin/v1/entries")["entries"]
        assert not left, f"{page}: {left}"

    me.logs_in("udo")
    delete_and_undo("Networks", "unused")
    delete_and_undo("Routers", "portal")
    delete_and_undo("Load balancers", "gallery")
    delete_and_undo("Snapshots", "monday")
    delete_and_undo("Volumes", "glazes", {"Also delete its snapshots": True})
    (port,) = api("GET", f"{NETWORK}/ports?device_id={server}")["ports"]
    api.create(f"{NETWORK}/floatingips", floating_network_id=cloud.external(), port_id=port["id"])
    delete_and_undo("Servers", "easel", {"Also release floating IPs": True})


PARTS = {"undo": undo, "undo-each": undo_each}
