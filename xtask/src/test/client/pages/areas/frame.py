"""The parts that all pages share: the menu, sorting, multiple selection, and errors."""

import re

from chromium import until
from cloud import Cloud
from look import TWO_SCREENS, look
from person import Person

FIRST_VISIT_BYTES_MAX = 80_000
TENANT_ENTRIES_MAX = 10
OPERATOR_ENTRIES_MAX = 15
TRANSFERRED = "return ['navigation', 'resource'].flatMap((it) => performance.getEntriesByType(it))"
LINKS = "return [...document.querySelectorAll('#menu a')].map((it) => [it.textContent, it.pathname])"
SORTED = "return [...document.querySelectorAll('[aria-sort]')].map((it) => `${it.textContent} ${it.ariaSort}`)"


def menu(cloud: Cloud, me: Person) -> None:
    cloud.tenant("mia", "maps")
    me.open("/")
    assert sum(it["encodedBodySize"] for it in me.script(TRANSFERRED)) < FIRST_VISIT_BYTES_MAX
    me.logs_in("mia")
    labels = {label for label, _ in me.script(LINKS)}
    assert {"Overview", "Servers", "Volumes", "Networks"} <= labels
    assert not labels & {"Hosts", "Operations", "Identity", "Set-up"} and len(labels) <= TENANT_ENTRIES_MAX
    me.goes("Images")
    me.sees_no("Flavors")

    me.screen(390)
    is_shown = "return document.getElementById('menu').checkVisibility()"
    assert not me.script(is_shown) and "Log out" not in me.text()
    me.presses("Menu")
    me.sees("Log out")
    look(me, "menu", ("390-light", "390-dark"))
    me.screen(390)
    me.goes("Volumes")
    until("the menu to close", lambda: not me.script(is_shown))

    me.screen(1440)
    me.logs_in_as_operator()
    assert me.script("const menu = document.getElementById('menu'); return menu.scrollHeight <= menu.clientHeight")
    assert len(me.script(LINKS)) <= OPERATOR_ENTRIES_MAX
    for label, path in me.script(LINKS):
        me.open(path)
        assert me.script("return document.querySelector('#menu [aria-current]').textContent") == label
    me.open("/room?count=7")
    assert "/capacity?count=7" in me.driver.current_url and me.value("Count") == "7"


def sorting(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("sol", "sorted")
    names = [f"pic-{number:02}" for number in range(55)]
    for name in names:
        api("POST", "/image/v2/images", {"name": name})
    me.logs_in("sol")
    me.goes("Images")
    assert me.script(SORTED) == ["Created descending"]
    me.searches("PIC-")
    me.sees_no("tiny")
    # The order is that of all rows, not of the visible ones.
    me.sorts("Name")
    me.sees_column("Name", names[:50])
    me.presses("Next page")
    me.sees_column("Name", names[50:])
    me.sorts("Name")
    me.sees_column("Name", names[::-1][:50])
    me.driver.refresh()
    me.sees_column("Name", names[::-1][:50])
    assert me.script(SORTED) == ["Name descending"]
    me.open("/images?q=pic-0&sort=nonsense")
    assert sorted(me.column("Name")) == names[:10] and me.script(SORTED) == ["Created descending"]

    # A section has its own parameters.
    network = api.create("/network/v2.0/networks", name="two")
    for number, name in enumerate("ab"):
        api.create("/network/v2.0/subnets", name=name, network_id=network, cidr=f"10.{number}.0.0/24", ip_version=4)
    me.open(f"/networks/{network}")
    me.sees_column("Name", ["a", "b"], "Subnets")
    me.sorts("Name", "Subnets")
    me.sees_column("Name", ["b", "a"], "Subnets")
    assert me.driver.current_url.endswith("?subnets.sort=-name")

    # A list that is loaded in full has the natural order.
    me.goes("Events")
    for name in ("web-10", "web-9", "Web-11"):
        api.server(name)
    me.searches("server.create.end")
    me.sorts("Resource", "Events")
    me.sees_column("Resource", ["web-9", "web-10", "Web-11"], "Events")


def selection(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("bea", "batch")
    servers = {name: api.server(name) for name in ("app-1", "app-2", "app-3", "app-4")}
    for server in servers.values():
        api.reaches(server, "ACTIVE")
    api.act(servers["app-2"], {"os-stop": None})
    api.reaches(servers["app-2"], "SHUTOFF")
    me.logs_in("bea")
    me.open("/servers?sort=display_name")
    me.selects("app-1")
    me.selects_up_to("app-3")
    me.sees("3 selected")
    look(me, "selection")
    me.presses_for_selection("Delete")
    me.presses("Cancel")
    me.presses_for_selection("Stop")
    assert re.findall(r"app-\d", me.dialog().text) == ["app-1", "app-3"] and "Skips 1" in me.dialog().text
    me.submits()
    me.sees_column("Status", ["Stopped", "Stopped", "Stopped", "Active"])
    me.sees_no("selected")

    # A row that a filter hides is not selected.
    me.selects_all()
    me.sees("4 selected")
    me.searches("app-4")
    me.sees_column("Name", ["app-4"])
    me.sees_no("selected")

    # A failure is named, does not stop the others, and can be retried alone.
    images = [api("POST", "/image/v2/images", {"name": f"old-{it}"})["id"] for it in range(6)]
    me.open("/images?q=old-")
    me.selects_all()
    me.presses_for_selection("Delete")
    api("PATCH", f"/image/v2/images/{images[1]}", [{"op": "replace", "path": "/protected", "value": True}])
    me.sends()
    me.sees_error("1 of 6 failed: old-1")
    assert "protected" in me.dialog().text and me.dialog().text.count("Done") == 5
    look(me, "bulk-failure", TWO_SCREENS, has_error=True)
    assert [it["id"] for it in api("GET", f"/image/v2/images?owner={api.project}")["images"]] == [images[1]]
    api("PATCH", f"/image/v2/images/{images[1]}", [{"op": "replace", "path": "/protected", "value": False}])
    me.submits()
    me.sees("No results match")


def errors(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("eli", "faults")
    network = api.create("/network/v2.0/networks", name="busy")
    api.create("/network/v2.0/subnets", network_id=network, cidr="10.0.0.0/24", ip_version=4)
    api.reaches(api.server("user", networks=[{"uuid": network}]), "ACTIVE")
    me.logs_in("eli")
    me.goes("Networks")
    me.opens("Delete", row="busy")
    me.sends()
    assert network[:8] not in me.sees_error("network busy is in use")
    me.presses("busy")
    until("the network's page", lambda: me.driver.current_url.endswith(f"/networks/{network}"))
    until("the end of the dialog", lambda: me.script("return !document.querySelector('dialog')"))

    cloud.admin("PUT", f"/volume/v3/os-quota-sets/{api.project}", {"quota_set": {"volumes": 0}})
    me.goes("Volumes")
    me.opens("New volume")
    me.fills({"Name": "  "})
    until("the refusal of a blank name", lambda: me.rejection("Name") == "Enter a value.")
    me.sends({"Name": "data"})
    me.sees_error("Quota exceeded")
    look(me, "error", TWO_SCREENS, has_error=True)
    me.presses("Show quota")
    until("the quota page", lambda: me.driver.current_url.endswith("/project"))


PARTS = {"menu": menu, "sorting": sorting, "selection": selection, "errors": errors}
