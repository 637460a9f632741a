"""A local user's password and second factor."""

import json

from selenium.webdriver.common.by import By

from cell_lab import Cell, token_of
from cloud import PASSWORD
from console import open_console
from lab import Lab
from person import Person
from totp import Authenticator

CHANGED = " Pässwörd with spaces "
RENEWED = "Renewed horse 3"
RECOVERY_CODES = 10


def enrol(me: Person, label: str, password: str) -> Authenticator:
    me.opens(label)
    me.field("Passcode")
    key = me.dialog().find_element(By.CSS_SELECTOR, ".copyable code").text
    me.sends({"Passcode": Authenticator("A" * 32).next_passcode(), "Current password": password})
    me.sees_error("The passcode does not match")
    device = Authenticator(key)
    me.submits({"Passcode": device.next_passcode()})
    assert len(me.reads_result()[0].split()) == RECOVERY_CODES
    me.sees("Replace second factor", f"{RECOVERY_CODES} unused recovery codes")
    return device


def change_password(cell: Cell, me: Person) -> None:
    earlier = token_of(cell.log_in("max", PASSWORD))
    me.opens("Change password")
    me.sends({"Current password": "wrong", "New password": CHANGED, "Confirm password": CHANGED})
    me.sees_error("The current password is wrong")
    me.submits({"Current password": PASSWORD})
    me.sees("Password changed")
    assert [cell.log_in("max", it).status for it in (PASSWORD, CHANGED)] == [401, 201]
    assert cell.call("GET", "/identity/v3/auth/projects", earlier).status == 401


def replace_expired_password(me: Person, user: str, device: Authenticator) -> None:
    me.cloud.operator("config", "set", "identity.password_change_first", "true")
    me.cloud.admin("PATCH", f"/identity/v3/users/{user}", {"user": {"password": PASSWORD}})
    me.sees("Your login has ended")
    me.fills({"User": "max", "Password": PASSWORD + "\n"})
    me.sees("Your password has expired")
    me.picture("expired")
    me.fills({"New password": RENEWED, "Confirm password": RENEWED + "\n"})
    me.sees("A passcode is required")
    me.fills({"Passcode": Authenticator("A" * 32).next_passcode() + "\n"})
    me.sees_error("The passcode is wrong")
    me.fills({"Passcode": device.next_passcode() + "\n"})
    me.sees("Replace second factor")


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    me = open_console(lab, cell)
    api = me.cloud.tenant("max", "vault")
    created = api(
        "POST", f"/identity/v3/users/{api.user}/application_credentials", {"application_credential": {"name": "ci"}}
    )
    proof = {key: created["application_credential"][key] for key in ("id", "secret")}
    by_credential = {"auth": {"identity": {"methods": ["application_credential"], "application_credential": proof}}}
    me.open("/account")
    me.logs_in("max")
    change_password(cell, me)

    device = enrol(me, "Add second factor", CHANGED)
    refusal = cell.log_in("max", CHANGED)
    assert refusal.status == 401 and refusal.headers["Openstack-Auth-Receipt"]
    assert cell.call("POST", "/identity/v3/auth/tokens", body=by_credential).status == 201
    auth = {"auth_url": cell.auth_url, "auth_methods": ["v3password", "v3totp"], "project_id": api.project}
    auth |= {"user_id": api.user, "password": CHANGED, "passcode": device.next_passcode()}
    cloud = {"auth_type": "v3multifactor", "auth": auth, "cacert": str(cell.ca)}
    (lab.dir / "clouds.yaml").write_text(json.dumps({"clouds": {"mainstay": cloud}}))
    token = lab.openstack_json({"OS_CLOUD": "mainstay"}, "token", "issue")["id"]
    [stored] = cell.call("GET", "/identity/v3/credentials", token).json()["credentials"]
    assert stored["blob"] == ""
    assert cell.call("DELETE", f"/identity/v3/credentials/{stored['id']}", token).status == 403

    operator = open_console(lab, cell)
    operator.logs_in_as_operator()
    operator.open(f"/users/{api.user}")
    operator.does("Require")
    assert cell.call("POST", "/identity/v3/auth/tokens", body=by_credential).status == 201
    me.open("/account")
    me.sees("An administrator requires it")
    me.sees_no("Remove second factor")
    device = enrol(me, "Replace second factor", CHANGED)
    replace_expired_password(me, api.user, device)
    me.picture("account")
    operator.picture("user")
    operator.does("Reset")
    me.sees("Your login has ended")

    # A read-only operator still manages its own account.
    cell.mainstay("operator", "add", "max", "--read-only")
    me.logs_in("max", RENEWED)
    enrol(me, "Add second factor", RENEWED)
    me.does("Remove second factor", {"Current password": RENEWED})
    me.sees("Add second factor")
    assert cell.log_in("max", RENEWED).status == 201
    operator.open("/audit?action=change")
    for action in ("Change password", "Enrol second factor", "Remove second factor"):
        operator.sees_row("max", action)
    operator.picture("audit")
    logs = cell.mainstay("audit", "log", "--json", "--limit", "0") + cell.log.read_text()
    assert RENEWED not in logs and CHANGED not in logs
