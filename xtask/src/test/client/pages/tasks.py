"""Everyday tenant and operator tasks, done with the keyboard."""

import base64
import hmac
import json
import os
import signal
import subprocess
import time

from cloud import PASSWORD, Api, Cloud
from person import Person
from selenium.webdriver.common.by import By

from chromium import until

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB2n2Xq0m1o0cS0Gm8kq9mXz3n0t8m1Yb5c1pQ7e4r6T me@home\n"


def creates(me: Person, name: str, **more: str) -> str:
    me.presses("Servers", "New server")
    me.fills({"Name": name, "Image": "tiny", "Flavor": "m1.tiny", "Network": "private"} | more)
    me.sees("The cell has capacity", "quota allows it", f"-- {name}")
    me.presses("Create server")
    me.is_in_state("Active")
    return me.driver.current_url.rsplit("/", 1)[1]


def manages_a_server(me: Person, api: Api, name: str) -> str:
    """The tasks that tenants and operators share."""
    me.presses("Project")
    me.does("Add key", {"Name": "laptop", "Public key": KEY})
    me.sees_row("laptop")
    server = creates(me, name, **{"SSH key": "laptop", "User data": "#cloud-config\n# größer"})
    assert api.shown(server)["key_name"] == "laptop"
    me.sees("Placement", api.shown(server)["addresses"]["private"][0]["addr"])
    for label, state in (("Stop", "Stopped"), ("Start", "Active")):
        me.presses(label)
        me.is_in_state(state)
    me.presses("More")
    me.does("Resize", {"New flavor": "m1.small"})
    me.is_in_state("Resized")
    me.presses("Confirm resize")
    me.is_in_state("Active")
    me.sees("m1.small")

    me.presses("History")
    me.sees_row("Confirm resize", "Done")
    me.presses("Create")
    me.sees("build on node")
    me.presses("Log")
    me.sees("login:")
    me.presses("Console")
    me.types_into_the_server("somebody")

    me.presses("Volumes")
    me.does("New volume", {"Name": f"{name}-data", "Size in GiB": "1"})
    for label, values, then in (
        ("Attach", {"Server": name}, ("In use", name)),
        ("Extend", {"New size in GiB": "2"}, ("In use", "2 GiB")),
        ("Detach", {}, ("Available",)),
    ):
        me.presses("actions for", row=f"{name}-data")
        me.does(label, values)
        me.sees_row(f"{name}-data", *then)
    me.presses("actions for", row=f"{name}-data")
    me.does("Delete")
    me.sees_no(f"{name}-data")

    file = me.pictures / "disk.img"
    file.write_bytes(bytes(1 << 20))
    me.presses("Images")
    me.does("Upload image", {"Name": f"{name}-image", "File": str(file)})
    me.sees_row(f"{name}-image", "Active", "1 MiB")
    me.searches("IMAGE")
    me.sees_no("tiny")
    me.presses("actions for", row=f"{name}-image")
    me.does("Delete")
    me.sees("No image matches")
    return server


def deletes(me: Person, name: str) -> None:
    me.presses("Servers")
    me.searches(name.upper())
    me.presses("actions for", row=name)
    me.does("Delete")
    me.sees("No server matches")
    me.presses("Events")
    me.sees_row("server.delete.end", name)


def tenant(cloud: Cloud, me: Person) -> None:
    api, other = cloud.tenant("ada", "shop"), cloud.tenant("eve", "rivals")
    theirs = other.server("theirs")
    me.open("/servers")
    me.fills({"User": "ada", "Password": "wrong"})
    me.presses("Log in")
    me.sees("Login failed")
    me.logs_in("ada")
    me.sees("There are no servers yet")
    assert me.script("return document.cookie") == ""
    web = manages_a_server(me, api, "web")

    me.presses("Networks", "Security groups")
    me.does("New security group", {"Name": "closed"})
    creates(me, "db", **{"Security group": "closed"})
    me.presses("Check reachability")
    me.fills({"From": "web", "Protocol": "TCP", "Port": "5432"})
    with cloud.connected():
        me.driver.refresh()
        me.sees("web does not reach db")
        me.presses("security groups")
        adds_rule(me, "closed", "5432")
        me.sees("web reaches db")
    me.presses("Networks")
    me.does("New network", {"Name": "inner", "Subnet CIDR": " 10.9.0.0/24 "})
    me.sees_row("inner", "10.9.0.0/24")

    outside = cloud.admin("POST", "/network/v2.0/networks", {"network": {"name": "public", "router:external": True}})[
        "network"
    ]["id"]
    cloud.admin(
        "POST", "/network/v2.0/subnets", {"subnet": {"network_id": outside, "cidr": "203.0.113.0/24", "ip_version": 4}}
    )
    router = api(
        "POST", "/network/v2.0/routers", {"router": {"name": "out", "external_gateway_info": {"network_id": outside}}}
    )["router"]["id"]
    subnet = api("GET", "/network/v2.0/subnets?name=inner")["subnets"][0]["id"]
    api("PUT", f"/network/v2.0/routers/{router}/add_router_interface", {"subnet_id": subnet})
    creates(me, "front", Network="inner")
    me.presses("More")
    me.does("Add floating IP", {"External network": "public"})
    me.sees("203.0.113.")

    huge = {"name": "m1.huge", "id": "huge", "vcpus": 1, "ram": 128, "disk": 2_000_000}
    cloud.admin("POST", "/compute/v2.1/flavors", {"flavor": huge})
    me.open("/servers/new?name=large&flavor=huge")
    me.sees("capacity for none of this size")
    me.presses("Create server")
    me.sees("A request failed for large", "too little disk")
    me.presses("Dismiss", "Overview")
    me.sees("large has failed")
    deletes(me, "large")

    me.open("/servers/new?name=many&count=20")
    me.sees("Over the project's quota: Servers")
    me.presses("Create 20 servers")
    me.sees("Quota exceeded", "ask an administrator for more")
    for path, words in (
        (f"/servers/{theirs}", "No such server"),
        ("/room", "For operators"),
        (f"/servers/{web}", "Placement"),
    ):
        me.open(path)
        me.sees(words)
        assert "node-" not in me.text()
    other.act(theirs, {"os-stop": None})
    deletes(me, "front")
    assert "theirs" not in me.text()

    me.presses("Project")
    me.sees("Quota and usage", "member")
    me.does("clouds.yaml with a secret", {"Credential name": "scripts"})
    me.presses("Certificate")
    until("the files", lambda: all((me.pictures / name).exists() for name in ("clouds.yaml", "mainstay.crt")))
    listed = [os.environ["OPENSTACK"], "--os-cloud", "mainstay", "server", "list", "-f", "value", "-c", "Name"]
    assert subprocess.run(listed, cwd=me.pictures, env={}, capture_output=True, check=True).stdout.split() == [
        b"db",
        b"web",
    ]
    lines = [
        line.strip().split(": ", 1) for line in (me.pictures / "clouds.yaml").read_text().splitlines() if '"' in line
    ]
    secrets = {name: json.loads(value) for name, value in lines}
    me.presses("Log out", "Use an application credential")
    me.fills(
        {
            "Credential id": secrets["application_credential_id"],
            "Secret": secrets["application_credential_secret"] + "\n",
        }
    )
    me.sees("Quota and usage")
    me.presses("Log out")

    cloud.admin("PUT", cloud.grant(api.user, other.project, "reader"))
    me.logs_in("ada", PASSWORD)
    me.chooses(until("the projects", lambda: me.driver.find_elements(By.CSS_SELECTOR, ".account select"))[0], "rivals")
    me.sees_row("theirs", "Stopped")
    me.sees_no("New server")
    cloud.admin("DELETE", cloud.grant(api.user, other.project, "reader"))
    me.sees("Your login has ended")


def second_factor(cloud: Cloud, me: Person) -> None:
    user, secret = cloud.tenant("max", "vault").user, os.urandom(20)
    device = {"user_id": user, "type": "totp", "blob": base64.b32encode(secret).decode()}
    cloud.admin("POST", "/identity/v3/credentials", {"credential": device})
    rules = {"multi_factor_auth_enabled": True, "multi_factor_auth_rules": [["password", "totp"]]}
    cloud.admin("PATCH", f"/identity/v3/users/{user}", {"user": {"options": rules}})
    me.open("/")
    me.fills({"User": "max", "Password": PASSWORD + "\n"})
    me.sees("A passcode is required")
    digest = hmac.digest(secret, (int(time.time()) // 30).to_bytes(8), "sha1")
    passcode = f"{(int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF) % 1_000_000:06}"
    me.fills({"Passcode": f"{passcode[:3]} {passcode[3:]}\n"})
    me.sees("Alerts", "vault")


def adds_rule(me: Person, group: str, port: str) -> None:
    me.presses(f"Add rule {group}")
    me.fills({"Port": port})
    me.presses("Add rule")
    me.sees_row(f"TCP {port}", "0.0.0.0/0")


def operator(cloud: Cloud, me: Person) -> None:
    address = me.logs_in_as_operator()
    assert "ticket" not in me.driver.current_url
    me.presses("Audit now")
    me.sees("Clean")
    me.is_idle()
    server = manages_a_server(me, cloud.admin, "tool")
    me.open(f"/servers/{server}")
    first = cloud.admin.shown(server)["OS-EXT-SRV-ATTR:host"]
    second = "node-2" if first == "node-1" else "node-1"
    me.fills({"Check node": second})
    me.sees(f"{second} could host it now")
    me.presses("More")
    me.does("Live migrate", {"To": second})
    me.sees(f"Node\n{second}")
    me.presses("History", "Create", "Full trace")
    me.sees("agent/", "control/")

    cloud.operator("node", "drain", first)
    me.presses("Capacity")
    me.sees_row(first, "Drained")
    me.fills({"Count": "50", "Flavor": "m1.tiny"})
    me.sees("Yes. 50 servers would fit")
    me.fills({"Affinity": "Each on its own node", "Server": "tool", "Node": first})
    me.sees("No. Only 4 would fit", "isabled")
    cloud.operator("node", "undrain", first)
    me.sees("No. Only 5 would fit", f"{first} could host it now")

    os.kill(cloud.agent(), signal.SIGSTOP)
    try:
        cloud.admin.server("late")
        me.presses("Overview")
        me.sees_row("late", "build on node", "Running")
        me.sees("agent/node-1")
        me.picture("problem")
        me.presses("Operations")
        me.presses("Server", row="late")
        me.sees_row("claim manifest", "Done")
        me.presses("Retry")
        me.sees("The operation is being retried")
        me.picture("operation")
    finally:
        os.kill(cloud.agent(), signal.SIGCONT)
    me.sees("This operation has ended")
    me.presses("Overview")
    me.sees_no("agent/node-1")
    deletes(me, "tool")

    me.presses("Log out")
    me.sees("Log in")
    me.driver.get(address)
    me.sees("used already")
    me.logs_in("admin", cloud.password)
    me.open("/operations")
    me.sees("For operators")
