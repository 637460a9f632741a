"""Operators from a provider's groups run commands through an HTTP/1.1 proxy, and lose the role with their group."""

import json
from pathlib import Path

from cell_lab import Cell, token_of
from federation import send_bearer
from keycloak import CLIENT, CLIENT_SECRET, Realm
from lab import Lab
from processes import attempt, find_free_port, run, serve, wait_for
from web import request

PROXY = """
global
    maxconn 100
listen api
    mode http
    timeout connect 30s
    timeout client 30s
    timeout server 30s
    bind {address} ssl crt {pem} alpn http/1.1
    server cell {cell} ssl ca-file {ca} alpn http/1.1
"""


def start_proxy(lab: Lab, cell: Cell) -> str:
    address = f"127.0.0.1:{find_free_port()}"
    pem = lab.dir / "proxy.pem"
    pem.write_text(lab.certificates.certificate.read_text() + lab.certificates.key.read_text())
    config = lab.dir / "haproxy.cfg"
    config.write_text(PROXY.format(address=address, pem=pem, cell=cell.url.removeprefix("https://"), ca=cell.ca))
    lab.cleanup.enter_context(serve(lab.dir / "haproxy.log", "haproxy", "-db", "-f", config))
    wait_for("the proxy", lambda: request("GET", f"https://{address}/identity/v3", lab.certificates.ca).status == 200)
    return f"https://{address}"


def log_in(cell: Cell, realm: Realm, user: str) -> str:
    return token_of(send_bearer(cell, realm.fetch_tokens(user)["access_token"]))


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    realm = lab.create_realm({"olga": ["ops", "staff"], "vera": ["support"]}, cell)
    provider: list[str | Path] = ["--issuer", realm.issuer, "--client-id", CLIENT, "--ca-file", lab.certificates.ca]
    roles = ["--operator", "ops", "--read-only-operator", "support", "--grant", "staff=admin@tools"]
    cell.mainstay("sso", "add", "corp", *provider, "--client-secret-file", "-", *roles, stdin=CLIENT_SECRET)
    proxy = start_proxy(lab, cell)
    clouds = {
        user: {
            "auth_type": "v3token",
            "auth": {"auth_url": f"{proxy}/identity/v3", "token": log_in(cell, realm, user)},
            # It does not trust the cell's own certificate, so no call can bypass the proxy.
            "cacert": str(lab.certificates.ca),
        }
        for user in ("olga", "vera")
    }
    file = lab.dir / "clouds.yaml"
    file.write_text(json.dumps({"clouds": clouds}))
    olga = {"HOME": str(lab.dir), "OS_CLIENT_CONFIG_FILE": str(file), "OS_CLOUD": "olga"}
    vera = {**olga, "OS_CLOUD": "vera"}

    listed = json.loads(run(lab.binary, "operator", "list", "--json", env=vera))
    assert [(it["role"], it["providers"]) for it in listed] == [("full", ["corp"]), ("read-only", ["corp"])], listed
    refused = attempt(lab.binary, "operator", "add", "vera", env=vera)
    assert "vera@corp is a read-only operator" in refused.stderr, refused
    wait_for("the refusal's entry", lambda: "AddOperator" in cell.mainstay("audit", "log", "--user", "vera"))
    run(lab.binary, "config", "set", "image.copies", "1", env=olga)
    assert "operator/olga@corp" in run(lab.binary, "config", "history", env=vera)
    assert "operator/olga@corp" in run(lab.binary, "audit", "log", "--user", "olga@corp", env=vera)

    names = lab.dir / "names.log"
    with serve(names, lab.binary, "names", "watch", env=olga) as watch:
        wait_for("the stream's first lines", lambda: "node-1" in names.read_text())
        [user] = realm.administer("GET", "/users?username=olga")
        [group] = realm.administer("GET", "/groups?search=ops")
        realm.administer("DELETE", f"/users/{user['id']}/groups/{group['id']}")
        token = log_in(cell, realm, "olga")
        assert watch.wait(90) != 0
    assert "your roles have changed" in names.read_text(), names.read_text()
    assert cell.call("GET", "/operator/v1/session", token).status == 403

    realm.administer("DELETE", "")
    assert "node-1" in run(lab.binary, "node", "list", env=vera)
    url = run(lab.binary, "console", "login", "--home", cell.home, env={"SUDO_USER": "ada"})
    ticket = {"ticket": url.strip().partition("#ticket=")[2]}
    session = request("POST", f"{cell.url}/console/session", cell.ca, body=ticket, headers={"X-Mainstay-Console": "1"})
    assert "ada as " in session.json()["unix_user"], session.text
