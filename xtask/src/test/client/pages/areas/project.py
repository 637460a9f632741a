"""The current project: its overview, events, keys, credentials, usage and audit log."""

import csv
import json
import os
import subprocess

from chromium import until
from cloud import KEY, Api, Cloud
from look import TWO_SCREENS, look
from person import Person
from sample import Sample

PAGES = ("/", "/events", "/project", "/project/keys", "/project/credentials", "/project/usage", "/audit")
OPERATOR_PAGES = ("/usage",)


def credentials_of(api: Api) -> str:
    return f"/identity/v3/users/{api.user}/application_credentials"


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    if sample["number"] == 0:
        api("POST", "/compute/v2.1/os-keypairs", {"keypair": {"name": "laptop", "public_key": KEY}})
    api.create(credentials_of(api), name=sample["name"], expires_at=None if sample["number"] else "2099-01-31T00:00:00")


def downloads(me: Person, label: str, pattern: str) -> str:
    """Presses a button, and returns the text of its file."""
    for old in me.pictures.glob(pattern):
        old.unlink()
    me.presses(label)
    return str(until(pattern, lambda: next(me.pictures.glob(pattern), None), 30).read_text())


def access(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("pia", "atelier")
    for name in ("web", "db"):
        api.server(name)
    me.logs_in("pia")
    me.goes("Quota and access")
    me.sees_row("pia", "member")
    me.presses("SSH keys")
    me.opens("Add key")
    me.fills({"Name": "laptop", "Public key": "-----BEGIN OPENSSH PRIVATE KEY-----"})
    assert "private key" in me.rejection("Public key")
    me.submits({"Public key": KEY})
    me.sees_row("laptop", api("GET", "/compute/v2.1/os-keypairs/laptop")["keypair"]["fingerprint"])
    me.does("Delete", row="laptop")
    me.sees("There are no keys yet")
    assert not api("GET", "/compute/v2.1/os-keypairs")["keypairs"]

    me.presses("Credentials")
    me.does("New credential", {"Name": "scripts", "Expires": "2099-01-31", "Roles": ["reader"]})
    look(me, "credential", TWO_SCREENS)
    clouds = downloads(me, "Download clouds.yaml", "clouds.yaml")
    downloads(me, "Download certificate", "mainstay.crt")
    credential, secret = me.reads_result()
    assert secret in clouds
    me.sees_row("scripts", "reader", "2099")
    assert secret not in me.driver.page_source
    [stored] = api("GET", credentials_of(api))["application_credentials"]
    assert (stored["id"], stored["expires_at"][:19]) == (credential, "2099-01-31T23:59:59")
    assert [it["name"] for it in stored["roles"]] == ["reader"]
    command = [os.environ["OPENSTACK"], "--os-cloud", "mainstay", "server", "list", "-f", "value", "-c", "Name"]
    listed = subprocess.run(command, cwd=me.pictures, env={}, capture_output=True, check=True)
    assert listed.stdout.split() == [b"db", b"web"]

    me.presses("Log out", "Use an application credential")
    me.fills({"Credential ID": credential, "Secret": secret + "\n"})
    me.sees_row("scripts")
    assert "New credential" not in me.text()
    me.becomes("pia")
    me.open("/project/credentials")
    me.does("Delete", row="scripts")
    me.sees("There are no credentials yet")
    assert not api("GET", credentials_of(api))["application_credentials"]


def usage(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("ulrike", "=1+1")
    for name in ("one", "two"):
        api.create("/volume/v3/volumes", name=name, size=1)
    me.logs_in("ulrike")

    def counts_both() -> bool:
        # A report is reused for a while, and covers only the current month.
        me.open("/project/usage")
        return dict(zip(me.column("Resource"), me.column("Count"), strict=True)).get("Volumes") == "2"

    until("the volumes in the report", counts_both, 60)
    [row] = csv.DictReader(downloads(me, "Download CSV", "usage-*.csv").splitlines())
    assert (row["project_id"], row["project_name"], row["volumes"]) == (api.project, "'=1+1", "2")
    me.logs_in_as_operator()
    me.goes("Usage")
    me.sees_row("=1+1")
    rows = csv.DictReader(downloads(me, "Download CSV", "usage-*.csv").splitlines())
    assert api.project in [it["project_id"] for it in rows]


def audit(cloud: Cloud, me: Person) -> None:
    api, other = cloud.tenant("abe", "accounts"), cloud.tenant("oda", "outsiders")
    other.create("/volume/v3/volumes", name="foreign", size=1)
    volume = api.create("/volume/v3/volumes", name="payroll", size=1)
    for number in range(60):
        api("PUT", f"/volume/v3/volumes/{volume}", {"volume": {"description": str(number)}})
    me.logs_in("abe")
    me.goes("Audit log")
    me.fills({"Resource": " PAYROLL \n"})
    me.sees_column("Action", ["Update"] * 50)
    me.presses("Next page")
    me.sees_column("Action", ["Update"] * 10 + ["Create"])
    me.presses("", row="Create")
    me.sees("POST /volume/v3/volumes", "abe@Default", "req-")
    look(me, "audit-entry", TWO_SCREENS)
    me.presses("Done", "First page")
    api("DELETE", f"/volume/v3/volumes/{volume}")
    me.sees_row("abe", "Delete", "payroll", "Success")
    entries = [json.loads(line) for line in downloads(me, "Export", "audit-log.jsonl").splitlines()]
    assert [it["action"].split()[0] for it in entries] == ["DELETE", *["PUT"] * 60, "POST"]
    for filters in ({"Outcome": "Denied"}, {"Resource": "foreign"}, {"User": "oda"}, {"To (UTC)": "2 days ago"}):
        me.presses("Clear")
        me.sees_row("payroll")
        me.fills(filters)
        me.presses("Apply")
        me.sees("No entries match")
    me.fills({"From (UTC)": "someday\n"})
    me.sees_error("someday")

    me.logs_in_as_operator()
    me.goes("Audit log")
    me.fills({"From (UTC)": "1h", "Project": "outsiders", "Outcome": "Success", "User": "oda\n"})
    me.sees_no("payroll")
    me.sees_row("oda", "Create", "foreign")
    me.sees("mainstay audit log --since 1h --user oda --project outsiders --outcome success")


PARTS = {"project": access, "usage": usage, "audit": audit}
