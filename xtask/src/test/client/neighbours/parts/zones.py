"""The pages on DNS, with Designate and BIND."""

import shlex
import shutil
from pathlib import Path

import mariadb
import rabbitmq
from cell_lab import Cell, read_blocks
from lab import Lab, Tenant, create_tenant
from processes import wait_for, wait_for_port
from web import Response, request

OPERATOR_PAGE = "operator/dns.md"
TENANT_PAGE = "tenant/dns.md"
URL = "https://localhost:9001"
ETC = Path("/etc/designate")


def install(lab: Lab, cell: Cell) -> None:
    lab.run_section(OPERATOR_PAGE, "Register Designate", {"MAINSTAY_HOME": str(cell.home)})
    Path("/etc/bind/named.conf.options").write_text(read_blocks(OPERATOR_PAGE, "Configure BIND", "text")[0])
    lab.start_server("named", "-g", "-u", "bind")
    rabbitmq.start(lab, "designate")
    database_url = lab.cleanup.enter_context(mariadb.start("designate", lab.dir))

    shutil.copytree(lab.tools / "neighbours/etc/designate", ETC, dirs_exist_ok=True)
    shutil.copy(lab.certificates.certificate, ETC / "api.crt")
    shutil.copy(lab.certificates.key, ETC / "api.key")
    [settings] = read_blocks(OPERATOR_PAGE, "Configure Designate", "ini")
    settings = settings.replace("mysql+pymysql://designate:PASSWORD@127.0.0.1/designate", database_url)
    (ETC / "designate.conf").write_text(f"{settings}[DEFAULT]\nstate_path = {lab.dir}\n")
    lab.run_section(OPERATOR_PAGE, "Configure Designate")
    for line in read_blocks(OPERATOR_PAGE, "Start Designate")[0].splitlines():
        lab.start_server(*shlex.split(line))
        # A call that precedes the first start of designate-central is lost, and times out after a minute.
        wait_for("designate-central", lambda: "status entry" in (lab.dir / "designate-central.log").read_text())
    wait_for_port(5354)
    wait_for_port(9001)
    (ETC / "pools.yaml").write_text(read_blocks(OPERATOR_PAGE, "Add the name server", "yaml")[0])
    lab.run_section(OPERATOR_PAGE, "Add the name server")


def call(lab: Lab, tenant: Tenant, method: str, path: str, body: object = None) -> Response:
    return request(method, f"{URL}/v2{path}", lab.certificates.ca, body=body, headers={"X-Auth-Token": tenant.token})


def check_access(lab: Lab, cell: Cell) -> None:
    reader = create_tenant(cell, "shop", "reader")
    other = create_tenant(cell, "other")
    [zone] = call(lab, reader, "GET", "/zones").json()["zones"]
    path = f"/zones/{zone['id']}"
    assert zone["links"]["self"] == f"{URL}/v2{path}", zone
    assert call(lab, other, "GET", "/zones").json()["zones"] == []
    record = {"name": "mail.shop.example.", "type": "A", "records": ["203.0.113.11"]}
    for tenant, status in ((reader, 403), (other, 404)):
        for refused in (call(lab, tenant, "POST", f"{path}/recordsets", record), call(lab, tenant, "DELETE", path)):
            assert refused.status == status, refused

    headers = {"X-Auth-Token": reader.token, "X-Subject-Token": reader.token}
    request("DELETE", f"{cell.auth_url}/auth/tokens", cell.ca, headers=headers).json()
    assert call(lab, reader, "GET", "/zones").status == 401, "a revoked token fails at once"


def check(lab: Lab) -> None:
    cell = lab.start_renamed_cell()
    install(lab, cell)
    owner = create_tenant(cell, "shop")
    assert "ns1.example.com." in lab.run_section(TENANT_PAGE, "Create a zone and a record", owner.openrc)
    wait_for("the record", lambda: lab.run_section(TENANT_PAGE, "Check a record") == "203.0.113.10\n", 300)
    check_access(lab, cell)
    # Designate calls the network API for this, and must trust the cell's CA.
    assert call(lab, owner, "GET", "/reverse/floatingips").json()["floatingips"] == []
    lab.run_section(TENANT_PAGE, "Delete a zone", owner.openrc)
    wait_for("the zone's deletion", lambda: lab.run_section(TENANT_PAGE, "Check a record") == "", 300)
