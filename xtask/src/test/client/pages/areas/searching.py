"""The search box: all kinds of resources by name, id and address."""

from selenium.webdriver import Keys

from chromium import until
from cloud import KEY, Api, Cloud
from look import TWO_SCREENS, look
from person import Person

PAGES = ("/search", "/search?q=e")

NETWORK = "/network/v2.0"
NAME = "Orca (a.b*%) <i>"
# The names in each table of results, once the search for this text has ended.
RESULTS = """
    const isDone = new URLSearchParams(location.search).get('q') === arguments[0] && !document.querySelector('.waiting');
    const names = (table) => [...table.querySelectorAll('td.name')].map((it) => it.textContent);
    return isDone && Object.fromEntries([...document.querySelectorAll('main table')].map((it) => [it.ariaLabel, names(it)]));"""
LINK = """
    const table = [...document.querySelectorAll('main table')].find((it) => it.ariaLabel === arguments[0]);
    return table.querySelector('td.name a').getAttribute('href');"""


def create(cloud: Cloud, api: Api) -> dict[str, str]:
    """One resource of each kind with the same name. Returns their ids by the title of their results."""
    public = cloud.external()
    network = api.create(f"{NETWORK}/networks", name=NAME)
    subnet = api.create(f"{NETWORK}/subnets", name=NAME, network_id=network, cidr="10.213.7.0/24", ip_version=4)
    api.create(f"{NETWORK}/subnets", network_id=network, cidr="fd13:7::/64", ip_version=6)
    router = api.create(f"{NETWORK}/routers", name=NAME, external_gateway_info={"network_id": public})
    api("PUT", f"{NETWORK}/routers/{router}/add_router_interface", {"subnet_id": subnet})
    fixed = [{"ip_address": "10.213.7.12"}, {"ip_address": "fd13:7::12"}]
    port = api.create(
        f"{NETWORK}/ports", name=NAME, network_id=network, fixed_ips=fixed, mac_address="fa:16:3f:0a:13:07"
    )
    server = api.server(NAME, networks=[{"port": port}])
    api.reaches(server, "ACTIVE")
    volume = api.create("/volume/v3/volumes", name=NAME, size=1)
    api.has_status(f"/volume/v3/volumes/{volume}", "available")
    api("POST", "/compute/v2.1/os-keypairs", {"keypair": {"name": "orca-laptop", "public_key": KEY}})
    balancers = "/load-balancer/v2/lbaas/loadbalancers"
    return {
        "Servers": server,
        "Routers": router,
        "Load balancers": api.create(balancers, name=NAME, vip_subnet_id=subnet, vip_address="10.213.7.13"),
        "Volumes": volume,
        "Snapshots": api.create("/volume/v3/snapshots", name=NAME, volume_id=volume),
        "Images": str(api("POST", "/image/v2/images", {"name": NAME})["id"]),
        "Networks": network,
        "Subnets": subnet,
        "Ports": port,
        "Security groups": api.create(f"{NETWORK}/security-groups", name=NAME),
    }


def finds(me: Person, text: str, expected: dict[str, list[str]], *, only: bool = True) -> None:
    """Without `only`, other kinds may have results too."""

    def is_shown() -> bool:
        found = me.script(RESULTS, text)
        return found is not False and expected == {key: it for key, it in found.items() if only or key in expected}

    me.searches_everywhere(text)
    until(f"the results {expected} for {text!r}", is_shown, 30)


def by_name_and_id(me: Person, ids: dict[str, str]) -> None:
    finds(me, " CA (A.B*% ", {title: [NAME] for title in ids})
    look(me, "search-results", TWO_SCREENS)
    links = {title: me.script(LINK, title) for title in ids}
    assert links["Servers"] == f"/servers/{ids['Servers']}", links
    assert links["Subnets"] == links["Ports"] == f"/networks/{ids['Networks']}", links
    assert all(ids[title] in link for title, link in links.items() if title not in ("Subnets", "Ports")), links
    finds(me, "orc. (a", {})
    me.sees("No resource matches")
    finds(me, "CA-LAP", {"SSH keys": ["orca-laptop"]})
    finds(me, "M1.TIN", {"Flavors": ["m1.tiny"]})
    finds(me, ids["Volumes"].upper(), {"Volumes": [NAME]})
    finds(me, ids["Networks"][:8], {"Networks": [NAME]})


def by_address(cloud: Cloud, me: Person, api: Api, ids: dict[str, str]) -> None:
    for address in ("10.213.7.12", "FD13:0007:0:0:0:0:0:12", "FA-16-3F-0A-13-07"):
        finds(me, address, {"Servers": [NAME], "Ports": [NAME]})
    finds(me, "10.213.7.1", {"Routers": [NAME], "Ports": ["10.213.7.1"]})
    finds(me, "10.213.7.13", {"Load balancers": [NAME]}, only=False)
    wanted = {"floating_network_id": cloud.external(), "port_id": ids["Ports"], "fixed_ip_address": "10.213.7.12"}
    address = api("POST", f"{NETWORK}/floatingips", {"floatingip": wanted})["floatingip"]["floating_ip_address"]
    finds(me, address, {"Servers": [NAME], "Floating IPs": [address]})


def with_the_keyboard(me: Person, api: Api, server: str) -> None:
    def press(*keys: str) -> str:
        for key in keys:
            me.driver.switch_to.active_element.send_keys(key)
        return str(me.script("return document.activeElement.getAttribute('href') ?? document.activeElement.type"))

    finds(me, "10.213.7.12", {"Servers": [NAME]}, only=False)
    assert press(Keys.ARROW_DOWN) == f"/servers/{server}"
    assert press(Keys.ARROW_DOWN).startswith("/floating-ips")
    assert press(Keys.ARROW_UP, Keys.ARROW_UP) == "search"
    assert press(Keys.ARROW_DOWN, Keys.ARROW_DOWN, Keys.ESCAPE) == "search"
    press(Keys.ENTER, Keys.ENTER)
    me.is_in_state("Active")
    for number in range(6):
        api.create("/volume/v3/volumes", name=f"calf-{number}", size=1)
    finds(me, "CALF", {"Volumes": [f"calf-{number}" for number in range(5, 0, -1)]})
    me.presses("All matching volumes")
    me.sees_row("calf-0")
    me.sees_no("Orca")


def as_operator(me: Person, api: Api, ids: dict[str, str]) -> None:
    me.logs_in_as_operator()
    finds(me, "a.b*%", {title: [NAME] for title in ids})
    me.sees_row(NAME, "seaquarium")
    finds(me, "SEAQUARI", {"Projects": ["seaquarium"], "Users": ["seaquarist"]})
    finds(me, api.project[:8], {"Projects": ["seaquarium"]})
    finds(me, "NODE-1", {"Nodes": ["node-1"]}, only=False)
    request = api("GET", f"/compute/v2.1/servers/{ids['Servers']}/os-instance-actions")["instanceActions"][-1][
        "request_id"
    ]
    finds(me, request.upper(), {"Requests": [request]})
    me.presses(request)
    me.sees("Request trace", "recorded steps")


def run(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("seaquarist", "seaquarium")
    cloud.tenant("outsider", "shore")
    with cloud.connected():
        ids = create(cloud, api)
        me.logs_in("seaquarist")
        by_name_and_id(me, ids)
        by_address(cloud, me, api, ids)
        with_the_keyboard(me, api, ids["Servers"])
        me.becomes("outsider")
        for text in ("a.b*%", ids["Servers"], "10.213.7.12", "node-1"):
            finds(me, text, {})
        as_operator(me, api, ids)


PARTS = {"search": run}
