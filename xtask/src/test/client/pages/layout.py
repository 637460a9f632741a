"""The pages of all areas: empty, populated, and with hostile names."""

from functools import partial

import areas
from cloud import PASSWORD, Api, Cloud
from look import SELECTION, TWO_SCREENS, look, selected, tour
from person import Person

HOSTILE = "<img src=x onerror=alert(1)>\"'><script>alert(1)</script>`{{7*7}}`$(id)\u202eright&amp;"
PRINTED = "<img src=x onerror=alert(1)>"


def is_complete() -> bool:
    return not (SELECTION.paths or SELECTION.tours)


def empty_and_populated(cloud: Cloud, me: Person) -> None:
    assert selected("tenant", areas.pages(operator=True)) or SELECTION.tours, f"no page matches {SELECTION.paths}"
    if is_complete():
        me.open("/")
        look(me, "login")
    areas.populated(cloud, "empty", "noa", "blank", [])
    tour(me, "empty-tenant", partial(me.becomes, "noa"), areas.pages(empty=True), {})
    own = [it for it in areas.pages(operator=True, empty=True) if it not in areas.pages()]
    tour(me, "empty-operator", me.logs_in_as_operator, ["/", "/servers", *own], {})
    sample = areas.populated(cloud, "layout", "lin", "studio", ["web-1", "db-1", "cache-1"])
    with cloud.connected():
        tour(me, "operator", me.logs_in_as_operator, areas.pages(operator=True), sample)
        tour(me, "tenant", partial(me.becomes, "lin"), areas.pages(), sample)
    if is_complete():
        me.goes("Events")
        Api(cloud, "lin", PASSWORD, "studio").server("web-2")
        me.sees_row("server.create.end")
        look(me, "tenant-events-live")
        me.goes("Volumes")
        me.presses("New volume")
        look(me, "tenant-dialog")


def hostile(cloud: Cloud, me: Person) -> None:
    sample = areas.populated(cloud, "hostile", HOSTILE, HOSTILE[:64], [HOSTILE, "W" * 255])
    longest = sample | {"server": sample["other"]}
    tour(me, "hostile-operator", me.logs_in_as_operator, areas.pages(operator=True), sample, TWO_SCREENS)
    tour(me, "hostile-tenant", partial(me.becomes, HOSTILE), areas.pages(), sample, TWO_SCREENS)
    tour(me, "hostile-long", partial(me.becomes, HOSTILE), ["/servers/{server}"], longest, TWO_SCREENS)
    if is_complete():
        hostile_tasks(cloud, me, sample["server"])


def hostile_tasks(cloud: Cloud, me: Person, server: str) -> None:
    me.open("/project")
    me.sees_row("right&amp;")
    (roles,) = me.column("Roles", "Members")
    assert "$(id)right" in roles and "\u202e" not in roles, "a role's name would reverse those after it"
    me.open(f"/servers/{server}/console")
    me.types_into_the_server(PRINTED)
    me.presses("Log")
    me.sees(PRINTED)
    look(me, "hostile-log", TWO_SCREENS)
    me.goes("Servers")
    me.selects_all()
    look(me, "hostile-selection", TWO_SCREENS)
    me.presses_for_selection("Delete")
    look(me, "hostile-bulk", TWO_SCREENS)
    me.presses("Cancel")
    me.searches(HOSTILE)
    me.sees_no("WWW")
    me.sees_row(HOSTILE)
    me.opens("Rename", row=HOSTILE)
    look(me, "hostile-dialog", TWO_SCREENS)
    me.submits()
    me.goes("Events")
    Api(cloud, HOSTILE, PASSWORD, HOSTILE[:64]).act(server, {"os-stop": None})
    me.sees_row("server.power_off.end", HOSTILE)
    me.open("/servers/..%2F..%2Fidentity")
    me.sees("Page not found")
    # Were markup to get in after all, the policy would refuse it.
    assert me.script("try { document.body.innerHTML = '<b>' } catch { return true }")
    me.sees("Page not found")
    me.driver.get("about:blank")
