"""The page on single sign-on, against Keycloak's default clients, which have no mappers at first."""

import json
import re
import shutil
from typing import Any

from selenium.webdriver.common.by import By

from cell_lab import read_blocks, token_of
from chromium import until
from federation import enter_password, send_bearer
from keycloak import CLIENT, CLIENT_SECRET, PASSWORD, PUBLIC_CLIENT
from lab import Lab
from processes import attempt, serve, wait_for

PAGE = "operator/sso.md"
NEW_SECRET = "a new secret: +/%&="
USERS = {"alice": ["developers"], "bob": ["Quality Assurance", "helpdesk"], "carol": ["cloud-ops"], "dave": ["sales"]}


class Site:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.cell = lab.start_cell()
        self.realm = lab.create_realm(USERS, self.cell)
        self.browser = lab.start_browser()
        self.env = {"MAINSTAY_HOME": str(self.cell.home), "ISSUER": self.realm.discovery_url}
        self.clients = {it["clientId"]: f"/clients/{it['id']}" for it in self.realm.administer("GET", "/clients")}
        shutil.copy(lab.certificates.ca, lab.dir / "company-ca.crt")
        # As PowerShell writes it.
        (lab.dir / "secret.txt").write_text(CLIENT_SECRET + "\r\n", encoding="utf-16")
        for client in (CLIENT, PUBLIC_CLIENT):
            mappers = f"{self.clients[client]}/protocol-mappers/models"
            for mapper in self.realm.administer("GET", mappers):
                self.realm.administer("DELETE", f"{mappers}/{mapper['id']}")

    def add_mapper(self, kind: str, claim: str, options: dict[str, str]) -> None:
        config = {"claim.name": claim, "access.token.claim": "true", "id.token.claim": "true", **options}
        mapper = {
            "name": claim,
            "protocol": "openid-connect",
            "protocolMapper": f"oidc-{kind}-mapper",
            "config": config,
        }
        self.realm.administer("POST", f"{self.clients[PUBLIC_CLIENT]}/protocol-mappers/models", mapper)

    def follow(self, heading: str) -> str:
        [script] = read_blocks(PAGE, heading)
        return self.lab.run_script(script, self.env)

    def refuse(self, expected: str, *words: str, stdin: str = "") -> None:
        done = attempt(self.lab.binary, "sso", *words, env=self.env, stdin=stdin, cwd=self.lab.dir)
        assert done.returncode == 1 and expected in done.stdout + done.stderr, done

    def fetch_token(self, user: str) -> str:
        return str(self.realm.fetch_tokens(user)["access_token"])

    def test(self, user: str) -> Any:
        tokens = json.dumps(self.realm.fetch_tokens(user))
        return json.loads(self.cell.mainstay("sso", "test", "corp", "--token-file", "-", "--json", stdin=tokens))

    def run_device_login(self, user: str, command: str) -> str:
        """Runs a command that prints a URL, at which `user` logs in."""
        log = self.lab.dir / f"{user}.log"
        path = f"{self.lab.binary.parent}:{self.lab.tools}/openstack/bin"
        files = {"OS_CLIENT_CONFIG_FILE": str(self.lab.dir / "clouds.yaml"), "HOME": str(self.lab.dir), "PATH": path}
        with serve(log, *command.split(), env={**self.env, **files}) as process:
            self.browser.get(
                wait_for("the URL", lambda: re.search(r"(https://\S+user_code=\S+)\s", log.read_text()))[1]
            )
            enter_password(self.browser, user)
            until("the consent page", lambda: self.browser.find_elements(By.NAME, "accept"), 90)[0].click()
            assert process.wait(120) == 0, log.read_text()
        self.browser.delete_all_cookies()
        return log.read_text()

    def list_projects(self, token: str) -> list[str]:
        projects = self.cell.call("GET", "/identity/v3/auth/projects", token).json()["projects"]
        return sorted(project["name"] for project in projects)


def add(site: Site) -> None:
    words = ["add", "corp", "--issuer", site.realm.issuer, "--client-id", CLIENT]
    site.refuse("--client-secret-file", *words)
    words += ["--client-secret-file", "-"]
    site.refuse("it is empty", *words)
    site.refuse("--ca-file", *words, stdin=CLIENT_SECRET)
    site.refuse("refuses the client", *words, "--ca-file", "company-ca.crt", stdin="wrong")
    assert json.loads(site.cell.mainstay("sso", "list", "--json")) == []
    output = site.follow("Add it")
    assert f"\n{site.cell.auth_url}/auth/OS-FEDERATION/callback/corp\n" in output, output
    assert site.follow("Add it").startswith("no changes\n")
    assert "the provider works" in site.cell.mainstay("sso", "test", "corp")


def diagnose(site: Site) -> None:
    test = ["test", "corp", "--token-file", "-"]
    site.refuse("Group Membership", *test, stdin=site.fetch_token("alice"))
    site.add_mapper("group-membership", "groups", {"full.path": "true"})
    site.cell.mainstay("sso", "set", "corp", "--audience", "")
    site.refuse("--cli-client-id", *test, stdin=site.fetch_token("alice"))
    site.cell.mainstay("sso", "set", "corp", "--cli-client-id", PUBLIC_CLIENT)
    site.refuse('groups ["/sales"] has a role', *test, stdin=site.fetch_token("dave"))
    (site.lab.dir / "token.txt").write_text(f"Bearer {site.fetch_token('alice')}\n")
    assert site.follow("Test a login").count("\npassed\n") == 2
    report = site.test("bob")
    assert report["roles"] == [{"group": "Quality Assurance", "role": "reader", "project": "corp/shop"}], report
    assert report["operator_role"] == "read-only"

    assert re.search(r"^operator +full$", site.run_device_login("carol", "mainstay sso test corp --login"), re.M)
    users = site.cell.call("GET", "/identity/v3/users", site.cell.fetch_admin_token()).json()["users"]
    assert not [user for user in users if user["name"] in USERS], "a test creates no user"


def use_printed_entry(site: Site) -> None:
    entry = json.loads(site.cell.mainstay("sso", "show", "corp", "--json"))["clouds_yaml"]
    (site.lab.dir / "clouds.yaml").write_text(f"{entry}    cacert: {site.cell.ca_bundle}\n")
    assert site.test("alice")["user_id"] in site.run_device_login("alice", "openstack --os-cloud corp token issue")

    def choose(user: str) -> dict[str, str]:
        login = f"      username: {user}\n      password: {PASSWORD}\n    cacert: {site.cell.ca_bundle}\n"
        (site.lab.dir / "clouds.yaml").write_text(entry.replace("v3oidcdeviceauthz", "v3oidcpassword") + login)
        return {"OS_CLOUD": "corp"}

    change = "mainstay sso set corp --description Company"
    site.lab.run_script("! mainstay sso list", choose("alice"))
    assert "read-only" in site.lab.run_script(f"mainstay sso test corp; ! {change} 2>&1", choose("bob"))
    assert site.lab.run_script(change, choose("carol")) == "changed the identity provider corp\n"


def change_and_remove(site: Site) -> None:
    token = token_of(send_bearer(site.cell, site.fetch_token("alice")))
    assert site.list_projects(token) == ["shop"]
    site.realm.administer("PUT", site.clients[CLIENT], {"secret": NEW_SECRET})
    site.refuse("refuses the client", "test", "corp")
    (site.lab.dir / "new-secret.txt").write_text(NEW_SECRET)
    site.follow("Change it")
    site.cell.mainstay("sso", "test", "corp")
    assert site.list_projects(token) == ["staging"]
    assert site.test("bob")["operator_role"] == ""
    token = token_of(send_bearer(site.cell, site.fetch_token("alice")))
    assert [name.split("-")[0] for name in site.list_projects(token)] == ["staging", "user"]
    assert send_bearer(site.cell, site.fetch_token("dave")).status == 401

    audit_log = site.cell.mainstay("audit", "log", "--json")
    assert "operator/carol@corp" in audit_log
    visible = audit_log + site.cell.log.read_text() + site.cell.mainstay("sso", "show", "corp", "--json")
    assert CLIENT_SECRET not in visible and NEW_SECRET not in visible
    site.follow("Remove it")
    assert site.cell.call("GET", "/identity/v3/auth/projects", token).status == 401


def add_platform(site: Site) -> None:
    """The realm stands in for the platform, so the command also needs its CA."""
    [script] = read_blocks(PAGE, "CI jobs")
    site.lab.run_script(
        f"{script.strip()} --ca-file company-ca.crt", {**site.env, "CI_ISSUER": site.realm.issuer + "/"}
    )
    site.add_mapper("audience", "aud", {"included.custom.audience": "cloud.example.com"})
    site.add_mapper("hardcoded-claim", "ref", {"claim.value": "refs/heads/main"})
    assert send_bearer(site.cell, site.fetch_token("dave"), "ci").status == 401
    site.add_mapper("hardcoded-claim", "repository", {"claim.value": "acme/shop"})
    assert site.list_projects(token_of(send_bearer(site.cell, site.fetch_token("dave"), "ci"))) == ["builds"]
    site.refuse("--allow-everyone", "set", "ci", "--drop-require", "repository=acme/shop")


def check(lab: Lab) -> None:
    site = Site(lab)
    for step in (add, diagnose, use_printed_entry, change_and_remove, add_platform):
        step(site)
