"""The operator's overview, the checklist of a cell without the package, and the purge of a project."""

from cloud import Cloud
from look import TWO_SCREENS, look
from person import Person

OPERATOR_PAGES = ("/setup", "/disks")
QUESTIONS = ["Is a tenant affected now?", "What would a failure cost?", "What must I do?"]
HEADINGS = "return [...document.querySelectorAll('main h2')].map((it) => it.textContent)"
# More than one request deletes.
GROUPS = 60


def checklist(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    me.sees("Continue the set-up")
    assert me.script(HEADINGS)[:3] == QUESTIONS
    me.presses("Continue the set-up")
    me.opens("Add hosts")
    me.fills({"Virtual IP": "10.0.0.50"})
    me.sees("mainstay host setup --virtual-ip 10.0.0.50 --allow-network-changes", "mainstay host add c2 c3")
    look(me, "setup-hosts", TWO_SCREENS)
    me.submits()
    me.does("Set up storage")
    me.sees_error("Run mainstay host setup")
    me.presses("Cancel")
    me.opens("Set webhook")
    me.sends({"URL": "chat.example.org"})
    me.sees_error("begins with https://")
    me.submits({"URL": "http://127.0.0.1:9/hook"})
    me.sees("Done\nAlerts")
    cloud.operator("config", "unset", "status.webhook")
    me.sees("To do\nAlerts")


def purge(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("paul", "pilot")
    cloud.admin(
        "PUT", f"/network/v2.0/quotas/{api.project}", {"quota": {"security_group": -1, "security_group_rule": -1}}
    )
    api.reaches(server := api.server("trial"), "ACTIVE")
    for number in range(GROUPS):
        api.create("/network/v2.0/security-groups", name=f"group-{number}")
    me.logs_in_as_operator()
    me.open(f"/projects/{api.project}")
    me.opens("Purge")
    me.sees("Server: 1", "You can restore them")
    look(me, "project-purge", TWO_SCREENS)
    me.submits({"Confirmation": "pilot"})
    assert not api("GET", "/compute/v2.1/servers")["servers"]
    me.does("Restore")
    me.sees("Will be restored")
    me.submits()
    api.reaches(server, "ACTIVE")
    assert len(api("GET", f"/network/v2.0/security-groups?project_id={api.project}")["security_groups"]) > GROUPS


PARTS = {"checklist": checklist, "purge": purge}
