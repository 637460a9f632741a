"""Recently deleted, and Undo after a deletion."""

from chromium import until
from cloud import Api, Cloud
from look import TWO_SCREENS, look
from person import Person
from sample import Sample

NETWORK = "/network/v2.0"
PAGES = ("/deleted",)


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    group = api.create(f"{NETWORK}/security-groups", name=sample["name"])
    api("DELETE", f"{NETWORK}/security-groups/{group}")


def undo(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("uma", "studio")
    network = api.create(f"{NETWORK}/networks", name="studio-net")
    api.create(f"{NETWORK}/subnets", name="studio-net", network_id=network, cidr="10.8.0.0/24", ip_version=4)
    servers = [
        api.server(f"render-{number}", networks=[{"uuid": network, "fixed_ip": f"10.8.0.1{number}"}])
        for number in (1, 2)
    ]
    for server in servers:
        api.reaches(server, "ACTIVE")

    def create_port(name: str) -> str:
        return api.create(f"{NETWORK}/ports", name=name, network_id=network, fixed_ips=[{"ip_address": "10.8.0.50"}])

    me.logs_in("uma")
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
    look(me, "undo-plan", TWO_SCREENS)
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

    cloud.operator("bin", "retention", "--project", "studio", "off")
    api("DELETE", f"{NETWORK}/ports/{port}")
    me.goes("Servers")
    me.opens("Delete", row="render-1")
    me.sees("This cannot be undone.")
    me.submits()
    me.sees_column("Name", ["render-2"])
    assert "Undo" not in me.text()

    me.logs_in_as_operator()
    me.goes("Recently deleted")
    me.does("Choose project", {"Project": "studio"})
    me.sees("This project retains no deleted resources")
    me.does("Restore", row="new-port")
    until("the port", lambda: api("GET", f"{NETWORK}/ports?id={successor}")["ports"])


PARTS = {"undo": undo}
