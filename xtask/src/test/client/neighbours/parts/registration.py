"""The page on `mainstay service`, as a remote operator, and the adoption of a registration by hand."""

import configparser
import json

from cell_lab import Cell, token_of
from lab import REGION, Lab, create_tenant
from processes import attempt

PAGE = "operator/services.md"
SCOPE = {"project": {"name": "service", "domain": {"id": "default"}}}
BY_HAND = f"""
openstack project create --or-show service
openstack user create --password first heat
openstack role add --project service --user heat service
openstack service create --name heat orchestration
openstack endpoint create --region {REGION} orchestration public 'https://heat.example.org:8004/v1/%(project_id)s'
openstack domain create heat
openstack user create --domain heat --password second heat_domain_admin
openstack role add --domain heat --user-domain heat --user heat_domain_admin admin
openstack role create heat_stack_user
"""


def read_password(lab: Lab) -> str:
    settings = configparser.ConfigParser()
    settings.read(lab.dir / "mainstay.conf")
    assert settings["keystone_authtoken"]["region_name"] == REGION
    return settings["keystone_authtoken"]["password"]


def check_page(lab: Lab, cell: Cell) -> None:
    remote = create_tenant(cell, "ops").openrc | {"HOME": str(lab.dir)}
    cell.mainstay("operator", "add", "ops-member")
    assert "https://manila.example.com:8786/v2" in lab.run_section(PAGE, "Register a service", remote)
    assert (lab.dir / "mainstay-ca.crt").read_text() == cell.ca.read_text()
    assert lab.run_section(PAGE, "Print the settings again", remote) == (lab.dir / "mainstay.conf").read_text()
    first = read_password(lab)
    assert cell.log_in("manila", first, scope=SCOPE).status == 201

    observer = create_tenant(cell, "ops", "reader").openrc | {"HOME": str(lab.dir)}
    cell.mainstay("operator", "add", "ops-reader", "--read-only")
    assert "manila" in lab.run_script("mainstay service list", observer)
    refused = attempt(lab.binary, "service", "add", "manila", env=observer)
    assert refused.returncode != 0 and refused.stdout == "", refused

    lab.run_section(PAGE, "Replace a password", remote)
    second = read_password(lab)
    assert [cell.log_in("manila", password, scope=SCOPE).status for password in (first, second)] == [401, 201]
    lab.run_section(PAGE, "Remove a service", remote)
    assert cell.log_in("manila", second).status == 401
    assert json.loads(cell.mainstay("service", "list", "--json")) == []
    logs = cell.log.read_text() + cell.mainstay("audit", "log", "--json")
    assert "manila" in logs and first not in logs and second not in logs


def check_adoption(lab: Lab, cell: Cell) -> None:
    # The cell has operators, so the role `admin` alone adds no URL to the catalog.
    cell.mainstay("operator", "add", "admin")
    lab.run_script(BY_HAND, cell.read_openrc())
    cell.mainstay("config", "set", "identity.domain_grantable_roles", "clerk")
    token = token_of(cell.log_in("heat", "first", scope=SCOPE))
    adopted = json.loads(cell.mainstay("service", "add", "heat", "--json", "--password-file", "-", stdin="first\r\n"))
    assert adopted["passwords"] == {"heat": "first"}, adopted
    assert cell.log_in("heat_domain_admin", "second", "heat").status == 201
    assert "clerk, heat_stack_user" in cell.mainstay("config", "get", "identity.domain_grantable_roles")
    catalog = cell.call("GET", "/identity/v3/auth/catalog", token).json()["catalog"]
    [heat] = [service for service in catalog if service["type"] == "orchestration"]
    assert [endpoint["region"] for endpoint in heat["endpoints"]] == [REGION, REGION], heat


def check(lab: Lab) -> None:
    cell = lab.start_renamed_cell()
    check_page(lab, cell)
    check_adoption(lab, cell)
