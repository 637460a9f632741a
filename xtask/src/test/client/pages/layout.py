"""Every page on a desktop, a tablet and a phone: no overflow, no axe violations, and user text is escaped."""

import os
from pathlib import Path

from cloud import Api, Cloud
from tasks import KEY
from person import Person

SCREENS = ((1440, "light"), (1024, "dark"), (390, "light"))
OF_ALL = (
    "/",
    "/servers",
    "/servers/new",
    "/events",
    "/networks",
    "/networks?show=groups",
    "/networks?show=routers",
    "/networks?show=floating",
    "/volumes",
    "/images",
    "/project",
)
OF_OPERATORS = ("/room", "/operations")
HOSTILE = "<img src=x onerror=alert(1)>\"'><script>alert(1)</script>`{{7*7}}`$(id)\u202eright&amp;"
PRINTED = "<img src=x onerror=alert(1)>"
OVERFLOWS = """
    const edge = (it) => it.getBoundingClientRect().right;
    const tables = [...document.querySelectorAll('.card table')].filter((it) => edge(it) > edge(it.closest('.card')) + 1);
    return tables.length ? tables[0].ariaLabel : document.documentElement.scrollWidth > arguments[0] && 'the page';"""
AXE = "axe.run({iframes: false}).then((it) => arguments[0](it.violations.map((one) => `${one.id}: ${one.nodes[0].html}`)))"


def look(me: Person, name: str) -> None:
    """Checks the open page."""
    me.driver.execute_cdp_cmd("Runtime.evaluate", {"expression": Path(os.environ["AXE"]).read_text()})
    for width, scheme in SCREENS:
        me.screen(width, scheme)
        me.script("document.getAnimations().forEach((it) => it.finish())")
        me.picture(f"{name}-{width}")
        assert not (wide := me.script(OVERFLOWS, width)), f"{name} at {width}: {wide} is too wide"
        assert not (found := me.driver.execute_async_script(AXE)), f"{name} at {width}: {found}"
    assert not me.script(
        "return document.querySelector('main img:not(h1 > *), main script, .note[role=alert].bad')?.outerHTML"
    ), name
    me.screen(1440)


def tour(me: Person, name: str, paths: tuple[str, ...]) -> None:
    for path in paths:
        me.open(path)
        me.sees("In a shell")
        words = [
            word for word in path.replace("?", "/").replace("=", "/").split("/") if word.isalpha() and word != "show"
        ]
        look(me, "-".join([name, *(words or ["overview"]), *(["one"] if any(map(str.isdigit, path)) else [])]))


def of_server(cloud: Cloud, server: str, other: str) -> tuple[str, ...]:
    parts = tuple(f"/servers/{server}{part}" for part in ("", "/history", "/log", "/console"))
    return (*parts, f"/networks/{cloud.network}", f"/networks?from={other}&to={server}")


def populate(api: Api, names: list[str]) -> list[str]:
    """Creates one resource of each type per name, and returns the servers."""
    servers = []
    for number, name in enumerate(names):
        api("POST", "/network/v2.0/security-groups", {"security_group": {"name": name, "description": name}})
        made = api("POST", "/network/v2.0/networks", {"network": {"name": name}})["network"]["id"]
        api(
            "POST",
            "/network/v2.0/subnets",
            {"subnet": {"name": name, "network_id": made, "cidr": f"10.{number + 1}.0.0/24", "ip_version": 4}},
        )
        api("POST", "/network/v2.0/routers", {"router": {"name": name}})
        api("POST", "/image/v2/images", {"name": name})
        servers.append(
            api.server(
                name,
                networks=[{"uuid": api.cloud.network}, {"uuid": made}],
                security_groups=[{"name": name}, {"name": "default"}],
            )
        )
        api.reaches(servers[-1], "ACTIVE")
        volume = api("POST", "/volume/v3/volumes", {"volume": {"name": name, "size": 1 + 9 * number}})["volume"]["id"]
        api(
            "POST",
            f"/compute/v2.1/servers/{servers[-1]}/os-volume_attachments",
            {"volumeAttachment": {"volumeId": volume}},
        )
        api.reaches(servers[-1], "ACTIVE")
    api("POST", "/compute/v2.1/os-keypairs", {"keypair": {"name": "laptop", "public_key": KEY}})
    return servers


def empty_and_populated(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("lin", "studio")
    me.open("/")
    look(me, "login")
    me.logs_in("lin")
    tour(me, "empty-tenant", OF_ALL)
    me.logs_in_as_operator()
    tour(me, "empty-operator", ("/", "/servers", *OF_OPERATORS))
    web, db, cache = populate(api, ["web-1", "db-1", "cache-1"])
    api.act(cache, {"os-stop": None})
    request = api("GET", f"/compute/v2.1/servers/{web}/os-instance-actions")["instanceActions"][-1]["request_id"]
    tour(me, "operator", (*OF_ALL, *OF_OPERATORS, *of_server(cloud, web, db), f"/requests/{request}"))
    me.presses("Log out")
    me.logs_in("lin")
    with cloud.connected():
        tour(me, "tenant", (*OF_ALL, *of_server(cloud, web, db)))
    me.presses("Events")
    api.act(cache, {"os-start": None})
    api.server("web-2")
    me.sees_row("server.create.end")
    look(me, "tenant-events")
    me.presses("Volumes", "New volume")
    look(me, "tenant-dialog")


def hostile(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant(HOSTILE, HOSTILE[:64])
    flavor = {"name": HOSTILE, "id": "hostile", "vcpus": 1, "ram": 64, "disk": 1}
    cloud.admin("POST", "/compute/v2.1/flavors", {"flavor": flavor})
    first, second = populate(api, [HOSTILE, "W" * 255])
    me.logs_in(HOSTILE)
    tour(me, "hostile", (*OF_ALL, *of_server(cloud, first, second), f"/servers/{second}"))
    me.open(f"/servers/{first}/console")
    me.types_into_the_server(PRINTED)
    me.presses("Log")
    me.sees(PRINTED)
    look(me, "hostile-log")
    me.presses("Servers")
    me.searches(HOSTILE)
    me.sees_no("WWW")
    me.sees_row(HOSTILE)
    me.presses("actions for", "Rename", row=HOSTILE)
    look(me, "hostile-dialog")
    me.presses("Rename", "Events")
    api.act(first, {"os-stop": None})
    me.sees_row("server.power_off.end", HOSTILE)
    me.logs_in_as_operator()
    tour(me, "hostile-operator", ("/", "/servers", "/room", "/volumes", f"/servers/{first}"))
    me.open("/servers/..%2F..%2Fidentity")
    me.sees("No such page")
    # Were markup to get in after all, the policy would refuse it.
    assert me.script("try { document.body.innerHTML = '<b>' } catch { return true }")
    me.sees("No such page")
    me.driver.get("about:blank")
