"""Operators without a cell's home: every remote command, each way to log in, and the manual's page."""

import base64
import hmac
import json
import os
import pty
import re
import select
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.parse import urlencode

from selenium.webdriver.common.by import By

import directories
from cell_lab import Cell, read_blocks
from console import open_console
from federation import Company, enter_password, read_query, send_bearer
from keycloak import CLIENT, CLIENT_SECRET, PASSWORD, PUBLIC_CLIENT
from lab import Lab
from person import Person
from processes import ENVIRONMENT, attempt, run, wait_for

PAGE = "operator/operators.md"
# Each command, with a part of its output.
READS = {
    "status --wait": "node-1",
    "top --once": "node-1",
    "node show node-1": "VCPU",
    "node members --json": "[",
    "node drain node-1 --plan": "nothing was changed",
    "host list": "HOST",
    "names resolve api": "control/",
    "token list --json": "[]",
    "operation list --json": "[]",
    "operation history": "server.boot",
    "trace web-1": "req-",
    "why web-1": "node-1",
    "why-not web-1 node-1": "node-1",
    "explain web-1 web-2 --port 22": "web-2",
    "what-if --flavor m1.tiny": "fit",
    "what-if --lose node-1": "web-1",
    "sched policy": "spread",
    "reservation list --json": "[]",
    "config explain image.replicas": "image.replicas",
    "audit --json": '"findings": []',
    "audit log verify": "control/",
    "usage": "admin",
    "upgrade status": "agent/node-1",
    "monitoring list": "service discovery",
    "bundle --server web-1 --to bundle.tar.gz": "2 of 2 processes",
    "operator list": "support",
    "sso list": "corp",
    "ldap list": "staff",
}
CHANGES = {
    "config set image.replicas 1": "image.replicas",
    "node disable node-1": "is disabled",
    "node enable node-1": "is enabled",
    "node spare node-1 --release": "not a spare",
    "rebalance": "no migration",
    "audit --verify-data": "blobs verified",
    "reservation create --flavor m1.tiny --count 1 --for 1d --project admin": "node-1",
    "node drain node-1 --no-wait": "in progress",
    "node undrain node-1": "not being drained",
}


class Terminal:
    """A command on a pseudo-terminal."""

    def __init__(self, process: subprocess.Popen[bytes], descriptor: int) -> None:
        self.process = process
        self.descriptor = descriptor
        self.text = ""

    def expect(self, pattern: str) -> str:
        while not (found := re.search(pattern, self.text)):
            assert select.select([self.descriptor], [], [], 90)[0], f"no {pattern!r} in {self.text!r}"
            self.text += os.read(self.descriptor, 65536).decode()
        return found[0]

    def read_url(self) -> str:
        return self.expect(r"https://\S+\?\S+(?=\s)")

    def enter(self, line: str) -> None:
        os.write(self.descriptor, f"{line}\n".encode())

    def finish(self, pattern: str, code: int = 0) -> None:
        self.expect(pattern)
        assert self.process.wait(90) == code, self.text


class Laptop:
    def __init__(self, lab: Lab, cell: Cell) -> None:
        self.lab = lab
        self.cell = cell
        self.env = {"HOME": str(lab.dir)}
        shutil.copy(cell.ca, lab.dir / "cell-ca.crt")

    def run(self, line: str, **variables: str) -> str:
        return run(self.lab.binary, *line.split(), env=self.env | variables, cwd=self.lab.dir)

    def assert_refused(self, line: str, cause: str, **variables: str) -> None:
        done = attempt(self.lab.binary, *line.split(), env=self.env | variables, cwd=self.lab.dir)
        assert done.returncode != 0 and re.search(cause, done.stderr), done

    @contextmanager
    def open_terminal(self, line: str) -> Iterator[Terminal]:
        ours, theirs = pty.openpty()
        words = [str(self.lab.binary), *line.split()]
        variables = ENVIRONMENT | self.env
        process = subprocess.Popen(words, env=variables, cwd=self.lab.dir, stdin=theirs, stdout=theirs, stderr=theirs)
        try:
            yield Terminal(process, ours)
        finally:
            process.kill()
            process.wait()
            os.close(ours)
            os.close(theirs)


def check(lab: Lab) -> None:
    company = Company(lab)
    realm = company.realm
    realm.administer("POST", "/groups", {"name": "support"})
    [support] = realm.administer("GET", "/groups?search=support")
    for name in ("bob", f"service-account-{CLIENT}"):
        [user] = realm.administer("GET", f"/users?exact=true&username={name}")
        realm.administer("PUT", f"/users/{user['id']}/groups/{support['id']}")
    company.cell.mainstay("sso", "set", "corp", "--operator", "developers", "--read-only-operator", "support")
    laptop = Laptop(lab, company.cell)
    me = open_console(lab, company.cell)
    check_second_factor(laptop, follow_manual(laptop, me))
    check_plugins(laptop, company, me)
    check_browser_logins(laptop, me)
    check_commands(laptop, company)


def follow_manual(laptop: Laptop, me: Person) -> str:
    """Returns the id of the local user."""
    lab = laptop.lab
    cell = laptop.cell
    admin = cell.fetch_admin_token()
    alice = cell.call("POST", "/identity/v3/users", admin, {"user": {"name": "alice", "password": PASSWORD}}).json()
    cell.call("POST", "/identity/v3/groups", admin, {"group": {"name": "support"}}).json()
    host = {"MAINSTAY_HOME": str(cell.home)}
    assert "read-only" in lab.run_script(read_blocks(PAGE, "Assign the role")[0], host)
    assert "#ticket=" in lab.run_script(read_blocks(PAGE, "Emergency access")[0], host)

    opener = lab.dir / "open-browser"
    opener.write_text('#!/bin/sh\necho "$1" > opened\n')
    opener.chmod(0o755)
    with ThreadPoolExecutor() as pool:
        [script] = read_blocks(PAGE, "Log in with a browser")
        output = pool.submit(lab.run_script, script, {"CELL": cell.url, "BROWSER": str(opener)})
        url = wait_for("the browser's start", (lab.dir / "opened").read_text)
        me.driver.get(url)
        me.fills({"User": "alice", "Password": PASSWORD + "\n"})
        me.sees(read_query(url)["challenge"][:8], "alice@Default")
        me.picture("confirmation")
        me.presses("Allow")
        assert re.search("alice@Default.*node-1.*logged out", output.result(), re.S), output.result()

    [clouds] = read_blocks(PAGE, "Use clouds.yaml", "yaml")
    (lab.dir / "clouds.yaml").write_text(clouds.replace("https://cloud.example.com:8774", cell.url))
    assert "node-1" in lab.run_script(read_blocks(PAGE, "Use clouds.yaml")[0], {"OS_PASSWORD": PASSWORD})
    laptop.assert_refused("--os-cloud prod status", "OS_PASSWORD")
    return str(alice["user"]["id"])


def check_second_factor(laptop: Laptop, user: str) -> None:
    cell = laptop.cell
    admin = cell.fetch_admin_token()
    # A passcode is valid once, so each login has a device of its own.
    devices = [os.urandom(20), os.urandom(20)]
    cell.mainstay("operator", "remove", "alice@Default")
    for secret in devices:
        credential = {"type": "totp", "user_id": user, "blob": base64.b32encode(secret).decode()}
        cell.call("POST", "/identity/v3/credentials", admin, {"credential": credential}).json()
    options = {"multi_factor_auth_enabled": True, "multi_factor_auth_rules": [["password", "totp"]]}
    cell.call("PATCH", f"/identity/v3/users/{user}", admin, {"user": {"options": options}}).json()
    cell.mainstay("operator", "add", "alice@Default")

    def generate_passcode() -> str:
        mac = hmac.digest(devices.pop(), (int(time.time()) // 30).to_bytes(8), "sha1")
        return f"{(int.from_bytes(mac[mac[-1] & 15 :][:4]) & 0x7FFFFFFF) % 10**6:06}"

    with laptop.open_terminal("--os-cloud prod node list") as terminal:
        terminal.expect("password of alice")
        terminal.enter(PASSWORD)
        terminal.expect("passcode of alice")
        terminal.enter(generate_passcode())
        terminal.finish("node-1")
        assert PASSWORD not in terminal.text and f"{cell.url} as alice@Default" in terminal.text, terminal.text
    openrc = cell.read_openrc() | {"OS_USERNAME": "alice", "OS_PASSWORD": PASSWORD}
    laptop.assert_refused("node list", "OS_PASSCODE", **openrc)
    openrc |= {"OS_AUTH_TYPE": "v3multifactor", "OS_AUTH_METHODS": "v3password,v3totp"}
    assert "node-1" in laptop.run("node list", OS_PASSCODE=generate_passcode(), **openrc)


def check_plugins(laptop: Laptop, company: Company, me: Person) -> None:
    target = "http://127.0.0.1/done"
    query = urlencode({"client_id": PUBLIC_CLIENT, "response_type": "code", "scope": "openid", "redirect_uri": target})
    code = read_query(company.authorize(f"{company.realm.issuer}/protocol/openid-connect/auth?{query}"))["code"]
    plugins = {
        "v3oidcauthcode": {"code": code, "redirect_uri": target},
        "v3oidcaccesstoken": {"access_token": company.fetch_token()},
        "v3oidcpassword": {"username": "alice", "access_token_type": "id_token"},
        "v3oidcclientcredentials": {"client_id": CLIENT, "client_secret": CLIENT_SECRET},
        "v3oidcdeviceauthz": {},
    }
    common = {"auth_url": laptop.cell.auth_url, "identity_provider": "corp", "protocol": "openid"}
    common |= {"client_id": PUBLIC_CLIENT, "discovery_endpoint": company.realm.discovery_url}
    cacert = str(laptop.cell.ca_bundle)
    clouds = {name: {"auth_type": name, "cacert": cacert, "auth": common | auth} for name, auth in plugins.items()}
    (laptop.lab.dir / "clouds.yaml").write_text(json.dumps({"clouds": clouds}))
    for name in list(plugins)[:-1]:
        assert "node-1" in laptop.run("node list", OS_CLOUD=name, OS_PASSWORD=PASSWORD), name
    laptop.assert_refused("status --wait --os-cloud v3oidcpassword", "Invalid user credentials", OS_PASSWORD="wrong")
    with laptop.open_terminal("node list --os-cloud v3oidcdeviceauthz") as terminal:
        me.driver.get(terminal.read_url())
        enter_password(me.driver, "bob")
        me.presses("Yes")
        terminal.finish(r"(?s)bob@corp \(read-only.*node-1")


def check_browser_logins(laptop: Laptop, me: Person) -> None:
    """Ends with the login of the read-only operator."""

    def open_page(terminal: Terminal) -> None:
        me.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
        me.driver.get(terminal.read_url())

    def log_in(terminal: Terminal, user: str) -> None:
        open_page(terminal)
        me.presses("Log in with corp")
        enter_password(me.driver, user)

    directory = directories.start_openldap(laptop.lab)
    laptop.cell.mainstay("ldap", "add", "staff", *directory.flags(), "--operator", "cloud-ops")
    with laptop.open_terminal(f"login {laptop.cell.url}") as terminal:
        open_page(terminal)
        me.fills({"Domain": "staff", "User": "carol", "Password": directories.PASSWORD + "\n"})
        me.presses("Allow")
        terminal.finish(r"carol@staff \(full")
    with laptop.open_terminal(f"login {laptop.cell.url}") as terminal:
        log_in(terminal, "alice")
        me.presses("Allow")
        terminal.finish(r"alice@corp \(full")
    laptop.run("config set image.replicas 3")
    assert "operator/alice@corp" in laptop.run("config history")
    with laptop.open_terminal("login") as terminal:
        me.driver.get(terminal.read_url())
        me.presses("Deny")
        terminal.finish("denied", 1)
    with laptop.open_terminal("login --no-browser") as terminal:
        log_in(terminal, "bob")
        me.presses("Allow")
        me.sees("Paste this code")
        me.picture("code")
        terminal.enter(me.driver.find_element(By.CSS_SELECTOR, ".copyable code").text)
        terminal.finish(r"bob@corp \(read-only")


def check_commands(laptop: Laptop, company: Company) -> None:
    cell = laptop.cell
    with laptop.open_terminal("events watch") as events, laptop.open_terminal("sched record trace") as recorder:
        events.expect("bob@corp")
        recorder.expect("recording")
        options = ["--flavor", "m1.tiny", "--image", "tiny", "--min", "2", "--max", "2", "--wait"]
        laptop.lab.openstack(cell.read_openrc(), "server", "create", *options, "web")
        events.expect("web-2")
        recorder.process.terminate()
        recorder.finish("recorded 2 servers")
    for line, expected in READS.items():
        assert expected in (output := laptop.run(line)), f"{line}: {output}"
    for line, expected in CHANGES.items():
        laptop.assert_refused(line, "read-only|HTTP 403")
        assert expected in (output := laptop.run(f"{line} --os-cloud v3oidcaccesstoken")), f"{line}: {output}"
    for line in ("keys rotate token", "upgrade finish", "shutdown --plan", "console login", "backup --to file"):
        laptop.assert_refused(line, "must run on a host")

    entries = laptop.run("audit log")
    for entry in ("alice@corp .*/Drain", "alice@corp .*os-services", "bob@corp .*denied .*/Drain"):
        assert re.search(f"operator/{entry}", entries), f"{entry}: {entries}"
    # No command prints a signature, but the store's history has the drain's. Its claims end with the user's id in field 15.
    user = send_bearer(cell, company.fetch_token()).json()["token"]["user"]["id"]
    stored = b"".join(file.read_bytes() for file in (cell.home / "store").iterdir())
    claims = rb"operator/alice@corp.{1,8}MaintenanceService/Drain.{0,80}\x7a\x40" + user.encode()
    assert re.search(claims, stored, re.S), "no signed claims name the operator"
