"""The state of the control plane, and the manual."""

from pathlib import Path
from tempfile import TemporaryDirectory

from chromium import until
from cloud import Cloud, Json
from look import look
from person import Person

PAGES = ("/manual", "/manual?page=operator/backup.md")
OPERATOR_PAGES = ("/control",)
DOCS = Path(__file__).resolve().parents[6] / "docs"
# The suite's cell has the embedded store, so this adds members of etcd to its status.
ADD_MEMBERS = """
const members = arguments[0];
window.realFetch ??= fetch;
window.fetch = async (path, request) => {
  const response = await realFetch(path, request);
  return path.endsWith("/cell/status") ? Response.json({ ...(await response.json()), etcd_members: members }) : response;
};
"""
LINKS = """
const own = [...document.querySelectorAll('article a')].filter((it) => it.origin === location.origin);
return own.map((it) => [new URL(it).searchParams.get('page'), it.hash.slice(1)]);
"""
ANCHORS = "return [...document.querySelectorAll('article [id]')].map((it) => it.id)"
PICTURES_ARE_LOADED = "return [...document.images].every((it) => it.naturalWidth)"


def describe_member(number: int, role: str) -> Json:
    return {
        "name": f"c{number}",
        "address": f"https://192.0.2.{number}:2379",
        "responds": role != "down",
        "healthy": role != "down",
        "leader": role == "leader",
        "learner": role == "learner",
        "version": "" if role == "down" else "3.5.16",
        "size_bytes": 5 << 20,
        "alarms": [],
    }


def control_plane(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    me.presses("Last cell backup")
    me.sees("Embedded", "no control host reports one")
    me.sees_row("Cell CA", "days")
    me.sees_row("agent/node-1", "Process")
    with TemporaryDirectory() as destination:
        cloud.operator("backup", "--to", destination)
    me.sees_row("control/main", "ago")
    for roles, figure, margin in (
        ("leader voter voter", "3 of 3", "1 may fail"),
        ("leader learner", "1 of 1", "none may fail; 1 learner"),
        ("voter down down learner", "1 of 3", "no quorum"),
        ("leader voter down learner", "2 of 3", "none may fail"),
    ):
        me.script(ADD_MEMBERS, [describe_member(number, role) for number, role in enumerate(roles.split(), 1)])
        for page in ("Overview", "Control plane"):
            me.goes(page)
            me.sees(figure, margin)
    me.sees_column("Role", ["Leader", "Voter", "Voter", "Learner"])
    me.sees_column("Status", ["Healthy", "Healthy", "Unreachable", "Healthy"])
    look(me, "control-etcd")


def manual(cloud: Cloud, me: Person) -> None:
    """Follows every link from the index."""
    cloud.tenant("manu", "readers")
    me.logs_in("manu")
    me.presses("Manual")
    me.finds("", "article a[href*='tenant/console.md']").click()
    me.finds("Manual", "a.above")
    anchors: dict[str, list[str]] = {}
    links = {("README.md", "")}
    while unread := {page for page, _ in links} - anchors.keys():
        page = min(unread)
        me.open(f"/manual?page={page}")
        me.finds("", "article")
        until(f"the pictures of {page}", lambda: me.script(PICTURES_ARE_LOADED))
        anchors[page] = ["", *me.script(ANCHORS)]
        links |= {(target, anchor) for target, anchor in me.script(LINKS)}
    broken = [f"{page}#{anchor}" for page, anchor in links if anchor not in anchors[page]]
    assert not broken, broken
    guides = {str(file.relative_to(DOCS)) for reader in ("tenant", "operator") for file in DOCS.glob(f"{reader}/*.md")}
    assert guides and guides <= anchors.keys(), guides - anchors.keys()

    me.open("/manual?page=operator/troubleshooting.md#backup-overdue")
    position = "return document.getElementById('backup-overdue').getBoundingClientRect().top"
    until("the linked section", lambda: 0 <= me.script(position) < 900)
    me.open("/manual?page=absent.md")
    me.sees_error("no such page")


PARTS = {"control-plane": control_plane, "manual": manual}
