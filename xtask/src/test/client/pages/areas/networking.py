"""Networks, security groups, routers and floating IPs."""

from cloud import Cloud
from person import Person

PAGES = (
    "/networks",
    "/networks?show=groups",
    "/networks?show=routers",
    "/networks?show=floating",
    "/networks/{network}",
    "/networks?from={other}&to={server}",
)


def networks(cloud: Cloud, me: Person) -> None:
    api, outside = cloud.tenant("nia", "mesh"), cloud.external()
    me.logs_in("nia")
    me.goes("Networks")
    me.presses("Security groups")
    me.does("New security group", {"Name": "closed"})
    web, db = api.server("web"), api.server("db", security_groups=[{"name": "closed"}])
    for server in (web, db):
        api.reaches(server, "ACTIVE")
    with cloud.connected():
        me.open(f"/servers/{db}")
        me.presses("Check reachability")
        me.fills({"From": "web", "Protocol": "TCP", "Port": "5432"})
        me.sees("web does not reach db")
        me.presses("security groups")
        me.does("Add rule closed", {"Port": "5432"})
        me.sees_row("TCP 5432", "0.0.0.0/0")
        me.sees("web reaches db")
    me.goes("Networks")
    me.does("New network", {"Name": "inner", "Subnet CIDR": " 10.9.0.0/24 "})
    me.sees_row("inner", "10.9.0.0/24")

    router = api.create("/network/v2.0/routers", name="out", external_gateway_info={"network_id": outside})
    subnet = api("GET", "/network/v2.0/subnets?name=inner")["subnets"][0]
    api("PUT", f"/network/v2.0/routers/{router}/add_router_interface", {"subnet_id": subnet["id"]})
    front = api.server("front", networks=[{"uuid": subnet["network_id"]}])
    me.open(f"/servers/{front}")
    me.is_in_state("Active")
    me.does("Add floating IP", {"External network": "public"})
    me.sees("203.0.113.")


PARTS = {"networks": networks}
