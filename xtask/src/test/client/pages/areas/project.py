"""The current project: its overview, events, keys and client configuration."""

import json
import os
import subprocess

from cloud import KEY, Api, Cloud
from person import Person
from sample import Sample

from chromium import until

PAGES = ("/", "/events", "/project")


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    if sample["number"] == 0:
        api("POST", "/compute/v2.1/os-keypairs", {"keypair": {"name": "laptop", "public_key": KEY}})


def access(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("pia", "atelier")
    for name in ("web", "db"):
        api.server(name)
    me.logs_in("pia")
    me.goes("Quota and access")
    me.does("Add key", {"Name": "laptop", "Public key": KEY})
    me.sees_row("laptop")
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
            "Credential ID": secrets["application_credential_id"],
            "Secret": secrets["application_credential_secret"] + "\n",
        }
    )
    me.sees("Quota and usage")


PARTS = {"project": access}
