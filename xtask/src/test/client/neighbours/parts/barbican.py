"""The page on HTTPS: with the built-in key manager, and then with a real Barbican."""

import os
import shutil
import signal
import subprocess
from base64 import urlsafe_b64encode
from dataclasses import dataclass
from pathlib import Path
from secrets import token_bytes

from cell_lab import Cell, read_blocks, token_of
from lab import Lab, Tenant, create_tenant
from processes import run, serve, wait_for
from web import request

URL = "https://localhost:9311"
ETC = Path("/etc/barbican")
API = "/load-balancer/v2/lbaas"
SECTIONS = [
    "Store a certificate",
    "Add a listener",
    "Renew a certificate",
    "Require client certificates",
    "Encrypt connections to members",
]


@dataclass
class Listener:
    cell: Cell
    id: str
    balancer: str
    reference: str

    def set_certificate(self, token: str, reference: str, status: int = 200, words: str = "CN=localhost") -> None:
        body = {"listener": {"default_tls_container_ref": reference}}
        response = self.cell.call("PUT", f"{API}/listeners/{self.id}", token, body)
        assert response.status == status and words in response.text, f"{response.status}: {response.text}"


def follow_page(lab: Lab, cell: Cell, tenant: Tenant) -> Listener:
    script = f"""
        PATH={lab.tools}/barbican/bin:$PATH
        cp {lab.certificates.key} privkey.pem
        cp {lab.certificates.certificate} fullchain.pem
        tee client-ca.pem member-ca.pem < {lab.certificates.ca} >> fullchain.pem
        openstack loadbalancer create --name web --vip-network-id private --wait
    """
    lab.run_script(script + "".join(read_blocks("tenant/https.md", it)[0] for it in SECTIONS), tenant.openrc)
    [shown] = cell.call("GET", f"{API}/listeners", tenant.token).json()["listeners"]
    assert [it["subject"] for it in shown["tls_certificates"]] == ["CN=localhost", "CN=Company CA"], shown
    return Listener(cell, shown["id"], shown["loadbalancers"][0]["id"], shown["default_tls_container_ref"])


def start_barbican(lab: Lab, cell: Cell) -> subprocess.Popen[bytes]:
    tool = lab.tools / "barbican"
    shutil.copytree(tool / "etc/barbican", ETC, dirs_exist_ok=True)
    (ETC / "barbican.conf").write_text(
        cell.mainstay("service", "add", "barbican", "--url", URL, "--ca-path", cell.ca)
        + f"\n[database]\nconnection = sqlite:///{lab.dir}/barbican.sqlite\n[DEFAULT]\ndb_auto_create = true\n"
        + f"[simple_crypto_plugin]\nkek = {urlsafe_b64encode(token_bytes(32)).decode()}\n"
    )
    # In a process group of its own, so that it can be stopped with its worker.
    command = ["setsid", f"{tool}/bin/gunicorn", "--bind=127.0.0.1:9311", "--threads=4", "barbican.wsgi.api"]
    command += [f"--certfile={lab.certificates.certificate}", f"--keyfile={lab.certificates.key}"]
    process = lab.cleanup.enter_context(serve(lab.dir / "barbican.log", *command, env={"HOME": str(lab.dir)}))
    wait_for("Barbican", lambda: request("GET", f"{URL}/", lab.certificates.ca).status == 300, 300)
    return process


def store_container(lab: Lab, tenant: Tenant) -> str:
    def create(kind: str, **body: object) -> str:
        headers = {"X-Auth-Token": tenant.token}
        response = request("POST", f"{URL}/v1/{kind}s", lab.certificates.ca, body=body, headers=headers)
        return str(response.json()[f"{kind}_ref"])

    texts = {
        "certificate": lab.certificates.certificate.read_text(),
        "intermediates": run("openssl", "crl2pkcs7", "-nocrl", "-certfile", lab.certificates.ca),
        "private_key": run("openssl", "pkey", "-in", lab.certificates.key, "-des3", "-passout", "pass:secret"),
        "private_key_passphrase": "secret",
    }
    entries = [
        {"name": name, "secret_ref": create("secret", payload=text, payload_content_type="text/plain")}
        for name, text in texts.items()
    ]
    return create("container", type="certificate", secret_refs=entries)


def log_in_as_application(cell: Cell, tenant: Tenant, rules: list[dict[str, str]]) -> str:
    body = {"application_credential": {"name": f"with {len(rules)} rules", "access_rules": rules}}
    path = f"/identity/v3/users/{tenant.user_id}/application_credentials"
    created = cell.call("POST", path, tenant.token, body).json()["application_credential"]
    proof = {"id": created["id"], "secret": created["secret"]}
    identity = {"methods": ["application_credential"], "application_credential": proof}
    return token_of(cell.call("POST", "/identity/v3/auth/tokens", body={"auth": {"identity": identity}}))


def check(lab: Lab) -> None:
    cell = lab.start_renamed_cell()
    early = create_tenant(cell, "early")
    built_in = follow_page(lab, cell, early)
    barbican = start_barbican(lab, cell)
    built_in.set_certificate(early.token, built_in.reference)

    tenant = create_tenant(cell, "late")
    container = store_container(lab, tenant)
    trusted = Path("/etc/ssl/certs/ca-certificates.crt")
    # Another part may have installed the company's CA.
    trusted.write_text(cell.ca.read_text())
    built_in.set_certificate(early.token, container, 503, "UnknownIssuer")
    shutil.copy(lab.certificates.ca, "/usr/local/share/ca-certificates")
    run("update-ca-certificates")
    built_in.set_certificate(early.token, container, 400, "cannot be read with your token")

    listener = follow_page(lab, cell, tenant)
    assert listener.reference.startswith(URL), listener.reference
    # Only the id counts: nothing listens on this port.
    listener.set_certificate(tenant.token, container.replace(":9311", ":1"))
    listener.set_certificate(tenant.token, listener.id, 400, "does not exist")
    change = {"service": "load-balancer", "method": "PUT", "path": "/**"}
    read = {"service": "key-manager", "method": "GET", "path": "/v1/**"}
    listener.set_certificate(log_in_as_application(cell, tenant, []), container)
    listener.set_certificate(log_in_as_application(cell, tenant, [change]), container, 400, "Add an access rule")
    listener.set_certificate(log_in_as_application(cell, tenant, [change, read]), container)

    os.killpg(barbican.pid, signal.SIGSTOP)
    lab.cleanup.callback(os.killpg, barbican.pid, signal.SIGCONT)
    listener.set_certificate(tenant.token, container, 503, "did not respond")
    path = f"{API}/loadbalancers/{listener.balancer}"
    cell.call("PUT", f"{path}/failover", cell.fetch_admin_token()).json()
    wait_for("a failover without Barbican", lambda: '"ACTIVE"' in cell.call("GET", path, tenant.token).text)
    cell.mainstay("audit")
