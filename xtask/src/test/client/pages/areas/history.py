"""The history of tasks, and the resources that the audit log names."""

from chromium import until
from cloud import Cloud
from look import TWO_SCREENS, look
from person import Person

OPERATOR_PAGES = ("/history",)
BALANCERS = "/load-balancer/v2/lbaas"
NETWORK = "/network/v2.0"


def history(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("hal", "annals")
    api.reaches(server := api.server("chronicle"), "ACTIVE")
    for _ in range(50):
        api.act(server, {"reboot": {"type": "HARD"}})
        api.reaches(server, "ACTIVE")
    me.logs_in_as_operator()
    me.goes("Task history")
    me.fills({"Project": "Annals\n"})
    me.sees_column("User", ["hal"] * 50)
    me.presses("Next page")
    me.sees_column("User", ["hal"])
    me.sees_row("Server create", "chronicle", "Succeeded")
    me.presses("First page")

    flavor = cloud.admin.create("/compute/v2.1/flavors", name="oversize", ram=128, vcpus=1, disk=2 << 20)
    failed = api.server("too-large", flavorRef=flavor)
    me.sees_row("Server create", "too-large", "Failed", "No valid host")
    api("DELETE", f"/compute/v2.1/servers/{failed}")
    cloud.admin("DELETE", f"/compute/v2.1/flavors/{flavor}")
    look(me, "history")
    me.fills({"Outcome": "Failed", "Task": " Server Create \n"})
    me.sees_column("Outcome", ["Failed"])
    me.presses("Server create")
    me.is_in_state("Failed")
    me.sees("too-large", "No valid host", "hal", "POST /compute/v2.1/servers")
    look(me, "history-failure", TWO_SCREENS)

    # The cloud starts the migrations of a drain, which link to it.
    node = cloud.admin.shown(server)["OS-EXT-SRV-ATTR:host"]
    with cloud.connected():
        cloud.operator("node", "drain", node)
    cloud.operator("node", "undrain", node)
    me.open("/history?resource=chronicle&action=migrate")
    me.sees_column("User", ["The cloud"])
    me.presses("Server live migration")
    me.sees(f"from {node} to node-")
    me.finds("Operation", "dd a").click()
    me.sees("Node drain", "operator/admin")

    # All steps of this drain succeed, but no other node accepts the server.
    node = cloud.admin.shown(server)["OS-EXT-SRV-ATTR:host"]
    services = cloud.admin("GET", "/compute/v2.1/os-services?binary=nova-compute")["services"]
    others = [f"/compute/v2.1/os-services/{it['id']}" for it in services if it["host"] != node]
    for path in others:
        cloud.admin("PUT", path, {"status": "disabled"})
    cloud.operator("node", "drain", node)
    cloud.operator("node", "undrain", node)
    for path in others:
        cloud.admin("PUT", path, {"status": "enabled"})
    me.open(f"/history?resource={node}")
    me.sees_row("Node drain", "Failed", "could not be migrated")
    api("DELETE", f"/compute/v2.1/servers/{server}")

    # With so many actions, the server's record is removed before the last commit of its deletion.
    me.open("/history?resource=chronicle")
    me.sees_row("Server delete", "chronicle")


def children(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("cleo", "nursery")
    network = api.create(f"{NETWORK}/networks", name="back")
    subnet = api.create(f"{NETWORK}/subnets", network_id=network, cidr="10.31.0.0/24", ip_version=4)
    balancer = api.create(f"{BALANCERS}/loadbalancers", name="front", vip_subnet_id=subnet)
    listener = api.create(f"{BALANCERS}/listeners", loadbalancer_id=balancer, protocol="TCP", protocol_port=443)
    pool = api.create(f"{BALANCERS}/pools", name="web", listener_id=listener, protocol="TCP", lb_algorithm="SOURCE_IP")
    member = api.create(f"{BALANCERS}/pools/{pool}/members", address="10.31.0.9", protocol_port=8443)
    monitor = api.create(f"{BALANCERS}/healthmonitors", pool_id=pool, type="TCP", delay=5, timeout=3, max_retries=1)
    group = api.create(f"{NETWORK}/security-groups", name="doors")
    rule = api.create(
        f"{NETWORK}/security-group-rules",
        security_group_id=group,
        direction="ingress",
        protocol="tcp",
        port_range_min=22,
        port_range_max=22,
        remote_ip_prefix="192.0.2.0/24",
    )
    api("DELETE", f"{BALANCERS}/healthmonitors/{monitor}")
    api("DELETE", f"{BALANCERS}/pools/{pool}/members/{member}")
    api("DELETE", f"{NETWORK}/security-group-rules/{rule}")
    me.logs_in("cleo")
    me.goes("Audit log")
    me.sees_row("Login")
    me.fills({"Action": "All changes"})
    me.presses("Apply")
    me.sees_no("Login", "tbody")
    for resource in ("Listener TCP 443", "Pool web", "Pool member 10.31.0.9:8443"):
        me.sees_row("Create", resource, "in load balancer front")
    me.sees_row("Create", "Security group doors")
    look(me, "audit-children")
    me.fills({"Action": "Delete"})
    me.presses("Apply")
    me.sees_column("Action", ["Delete"] * 3)
    me.sees_row("Health monitor TCP check of pool web")
    me.sees_row("Pool member 10.31.0.9:8443")
    me.sees_row("ingress IPv4 tcp 22 from 192.0.2.0/24", "in security group doors")
    api("DELETE", f"{BALANCERS}/loadbalancers/{balancer}?cascade=true")
    until("the deletion", lambda: me.column("Resource")[0] == "Load balancer front")


PARTS = {"history": history, "audit-children": children}
