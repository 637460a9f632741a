"""A cell whose domain `corp` has a directory, and the checks that hold for every kind of directory."""

from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

from cell_lab import token_of
from directories import BASE, PASSWORD, Directory
from lab import Lab
from processes import attempt, wait_for
from web import Response

PROJECT = {"project": {"name": "web", "domain": {"name": "corp"}}}


class Company:
    def __init__(self, lab: Lab, directory: Directory) -> None:
        self.lab = lab
        self.directory = directory
        self.cell = lab.start_cell()
        self.admin = self.cell.fetch_admin_token()

    def add_directory(self, *flags: str) -> str:
        return self.cell.mainstay(
            "ldap", "add", "corp", *self.directory.flags(), "--grant=engineering=member@web", *flags
        )

    def synchronize(self, *flags: str) -> str:
        return self.read_output("ldap", "sync", "corp", *flags)

    def read_output(self, *words: str) -> str:
        """All output of an operator command, which may fail."""
        done = attempt(self.cell.binary, *words, env={"MAINSTAY_HOME": str(self.cell.home)})
        return done.stdout + done.stderr

    def call(self, method: str, path: str, body: object = None, token: str = "") -> Response:
        return self.cell.call(method, f"/identity/v3{path}", token or self.admin, body)

    def find(self, kind: str, name: str) -> Any:
        [found] = self.call("GET", f"/{kind}?{urlencode({'name': name})}").json()[kind]
        return found

    def list_groups(self, user: str) -> set[str]:
        groups = self.call("GET", f"/users/{self.find('users', user)['id']}/groups").json()["groups"]
        return {group["name"] for group in groups}

    def log_in(self, name: str, password: str = PASSWORD, scope: object = None) -> Response:
        return self.cell.log_in(name, password, "corp", scope)

    def is_valid(self, token: str) -> bool:
        return self.call("GET", "/auth/projects", token=token).status == 200

    def check_names(self, *spellings: str) -> None:
        alice = self.find("users", "alice")["id"]
        for name in ["alice", "ALICE", " alice ", "alice@corp.test", "Alice@mail.test", "CORP\\alice", *spellings]:
            login = self.log_in(name, scope=PROJECT)
            assert login.status == 201 and login.json()["token"]["user"]["id"] == alice, (name, login.text)
        for name in ["*", "ali*", "alice)(uid=*", "alice)", "\\61lice", "alice\0", "OTHER\\alice", "alice@other.test"]:
            assert self.log_in(name).status in (400, 401), name
        for password in ["", "\0", " ", "wrong"]:
            assert self.log_in("alice", password).status == 401, repr(password)
        assert self.log_in("dave", scope=PROJECT).status == 401

    def check_client(self) -> None:
        person = {"OS_USERNAME": "alice", "OS_PASSWORD": PASSWORD, "OS_USER_DOMAIN_NAME": "corp"}
        project = {"OS_PROJECT_NAME": "web", "OS_PROJECT_DOMAIN_NAME": "corp"}
        env = {"OS_AUTH_URL": self.cell.auth_url, "OS_CACERT": str(self.cell.ca), **person, **project}
        assert self.lab.openstack_json(env, "server", "list") == []
        # With a group, the client sends the domain as an id.
        domain = self.find("domains", "corp")["id"]
        members = self.lab.openstack_json(
            self.cell.read_openrc(), "user", "list", f"--domain={domain}", "--group=engineering"
        )
        assert {member["Name"] for member in members} == {"alice", "bob"}, members

    def hire(self, name: str) -> Callable[[], list[bool]]:
        """Adds a developer. Returns a probe of its token, application credential and trust."""
        self.directory.add_user(name)
        group = self.directory.group_dn("developers")
        self.directory.modify(f"dn: {group}\nchangetype: modify\nadd: member\nmember: {self.directory.user_dn(name)}\n")
        login = self.log_in(name, scope=PROJECT)
        token = token_of(login)
        user = login.json()["token"]["user"]["id"]
        kind = "application_credential"
        credential = self.call("POST", f"/users/{user}/{kind}s", {kind: {"name": "ci"}}, token).json()[kind]
        proof = {"identity": {"methods": [kind], kind: {"id": credential["id"], "secret": credential["secret"]}}}
        trust = {
            "trustor_user_id": user,
            "trustee_user_id": self.find("users", "dave")["id"],
            "project_id": login.json()["token"]["project"]["id"],
            "impersonation": False,
            "roles": [{"name": "member"}],
        }
        scope = {
            "OS-TRUST:trust": {
                "id": self.call("POST", "/OS-TRUST/trusts", {"trust": trust}, token).json()["trust"]["id"]
            }
        }
        return lambda: [
            self.is_valid(token),
            self.call("POST", "/auth/tokens", {"auth": proof}).status == 201,
            self.log_in("dave", scope=scope).status == 201,
        ]

    def check_leavers(self) -> None:
        """The periodic pass alone ends the access of a disabled, a deleted and a moved user."""
        directory = self.directory
        self.cell.mainstay("ldap", "set", "corp", f"--option=user_tree_dn=ou=people,{BASE}")
        probes = {name: self.hire(name) for name in ["disabled", "deleted", "moved"]}
        assert all(all(probe()) for probe in probes.values())
        self.cell.mainstay("ldap", "set", "corp", "--option=sync_interval=3s")
        directory.set_enabled("disabled", False)
        directory.delete(directory.user_dn("deleted"))
        moved = directory.user_dn("moved")
        directory.run_tool("ldapmodrdn", "-r", "-s", f"ou=former,{BASE}", moved, moved.partition(",ou=")[0])
        wait_for("three disabled users", lambda: not any(self.find("users", name)["enabled"] for name in probes))
        for name, probe in probes.items():
            assert not any(probe()) and self.log_in(name).status == 401, name
        assert "outside the base" in self.read_output("ldap", "test", "corp", "moved")
        directory.set_enabled("disabled", True)
        token_of(self.log_in("disabled", scope=PROJECT))
        assert not any(probes["disabled"]()), "a returning user has none of its earlier credentials"
