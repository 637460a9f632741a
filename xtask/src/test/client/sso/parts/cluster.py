"""Both kinds of login, and remote commands, in a cell with etcd and four API processes."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cell_lab import token_of
from directories import PASSWORD, start_openldap
from federation import Company, return_cookies, send_bearer
from hosts import Cluster, Host
from keycloak import CLIENT_SECRET, describe_user
from lab import Lab
from parts.oidc_tokens import WEBSSO
from processes import wait_for
from web import request

GROUPS = 300
NEW_USERS = 3000
PROJECT = {"project": {"name": "shop", "domain": {"name": "staff"}}}


class Site:
    """The provider `corp` and the directory `staff`, whose user carol is an operator."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.directory = start_openldap(lab)
        self.cluster = Cluster(lab)
        self.hosts = self.cluster.hosts
        self.first = self.cluster.first
        self.company = Company(lab, self.first)
        options = ["--grant=engineering=member@shop", "--operator=cloud-ops", "--option=sync_interval=2m"]
        self.hosts[1].mainstay("ldap", "add", "staff", *self.directory.flags(), *options)
        # Only an operator may change the settings of this directory.
        self.first.mainstay("operator", "add", "admin")
        self.admin = self.first.fetch_admin_token()
        self.operator = token_of(self.hosts[2].log_in("carol", PASSWORD, "staff"))

    def probe(self, token: str) -> set[int]:
        """The statuses with which the hosts respond to a token."""
        return {host.call("GET", "/identity/v3/auth/projects", token).status for host in self.hosts}

    def count_users(self, host: Host, query: str = "") -> int:
        return len(host.call("GET", f"/identity/v3/users?{query}", self.admin).json()["users"])

    def check_logins(self) -> None:
        """Each host uses the client secret and the bind password, and all accept its tokens."""
        public = {"Host": self.first.url.removeprefix("https://")}
        for index, host in enumerate(self.hosts):
            assert self.probe(token_of(host.log_in("alice", PASSWORD, "staff", PROJECT))) == {200}
            assert self.probe(token_of(send_bearer(host, self.company.fetch_token()))) == {200}
            other = self.hosts[index - 1]
            start = request("GET", f"{other.url}{WEBSSO}?console=/", host.ca, headers=public)
            callback = self.company.authorize(start.headers["Location"]).replace(self.first.url, host.url)
            end = request("GET", callback, host.ca, headers=public | return_cookies(start))
            assert end.status == 302, (host.name, end.text)
            headers = public | return_cookies(end) | {"X-Mainstay-Console": "1"}
            session = request("GET", f"{other.url}/console/session", host.ca, headers=headers)
            assert session.status == 200 and "alice" in session.text, session.text


def check_remote_commands(site: Site) -> None:
    for host in site.hosts:
        run = host.run_remote
        run(site.operator, "ldap", "set", "staff", f"--grant=developers=reader@{host.name}")
        assert f"staff/{host.name}" in run(site.operator, "ldap", "test", "staff", "alice")
        assert json.loads(run(site.operator, "ldap", "sync", "--json"))["users"] == 4
        run(site.operator, "sso", "set", "corp", "--client-secret-file=-", stdin=CLIENT_SECRET)
        run(site.operator, "sso", "test", "corp")
        run(site.operator, "operator", "add", "dave", "--read-only")
        run(site.operator, "operator", "remove", "dave")
        run(site.operator, "config", "set", "image.copies", "1")
        assert "operator/carol@staff" in run(site.operator, "audit", "log", "--user=carol@staff")


def check_many_groups(site: Site) -> None:
    """The memberships exceed one transaction of etcd, and all hosts write them at once."""
    names = [f"team{number}" for number in range(GROUPS)]
    records = {
        "groups": [{"name": name, "path": f"/{name}"} for name in names],
        "users": [describe_user("erin", names)],
    }
    site.company.realm.administer("POST", "/partialImport", records)
    site.hosts[1].mainstay("sso", "set", "corp", *(f"--grant={name}=reader@web" for name in names))
    bearer = site.company.fetch_token("erin")
    with ThreadPoolExecutor() as pool:
        logins = list(pool.map(lambda host: send_bearer(host, bearer), site.hosts))
    for login in logins:
        assert len(login.json()["token"]["user"]["OS-FEDERATION"]["groups"]) == GROUPS
        assert site.probe(token_of(login)) == {200}
    site.hosts[2].call("DELETE", f"/identity/v3/users/{logins[0].json()['token']['user']['id']}", site.admin).json()
    wait_for("the end of the deleted user's token", lambda: site.probe(token_of(logins[0])) == {401})


def check_killed_synchronization(site: Site) -> None:
    directory = site.directory
    known = site.count_users(site.first)
    names = [f"user{number}" for number in range(NEW_USERS)]
    directory.stop()
    everyone = directory.format_group("everyone", list(map(directory.user_dn, names)))
    directory.load("".join(map(directory.format_user, names)) + everyone)
    directory.start()
    # New settings start a pass in every process. Unlike `ldap set`, the API does not wait for one.
    [domain] = site.first.call("GET", "/identity/v3/domains?name=staff", site.admin).json()["domains"]
    config = {"config": {"ldap": {"sync_interval": "3s"}}}
    site.first.call("PATCH", f"/identity/v3/domains/{domain['id']}/config", site.admin, config).json()
    wait_for("the first new users", lambda: site.count_users(site.first, f"limit={known + 1}") > known)
    # Any of them may be the one that commits.
    for host in site.hosts:
        host.process.kill()
    directory.stop()
    for host in site.hosts:
        host.kill()
        host.start()

    def count_members(host: Host) -> int:
        groups = host.call("GET", "/identity/v3/groups?name=everyone", site.admin).json()["groups"]
        paths = [f"/identity/v3/groups/{group['id']}/users" for group in groups]
        return sum(len(host.call("GET", path, site.admin).json()["users"]) for path in paths)

    assert count_members(site.first) < NEW_USERS, "the pass has ended before the kill"
    directory.start()
    wait_for("all members on every host", lambda: all(count_members(host) == NEW_USERS for host in site.hosts))
    assert {site.count_users(host) for host in site.hosts} == {known + NEW_USERS}


def check_idle_passes(site: Site) -> None:
    def count_sent_bytes() -> int:
        return int(Path(f"/proc/{site.directory.process.pid}/io").read_text().split("wchar:")[1].split()[0])

    def is_round_without_commit() -> bool:
        revision = site.cluster.read_revision()
        # A user's entry and membership have about 300 bytes.
        end = count_sent_bytes() + 300 * NEW_USERS * len(site.hosts) * 2
        wait_for("about two passes of each host", lambda: count_sent_bytes() > end)
        return site.cluster.read_revision() == revision

    # At first, the audit log still archives its entries.
    wait_for("passes without a commit", is_round_without_commit, seconds=240)


def check_leaver(site: Site) -> None:
    token = token_of(site.first.log_in("bob", PASSWORD, "staff", PROJECT))
    assert site.probe(token) == {200}
    site.directory.set_enabled("bob", False)
    wait_for("a refusal by every host", lambda: site.probe(token) == {401})
    assert {host.log_in("bob", PASSWORD, "staff").status for host in site.hosts} == {401}


def check_key_rotation(site: Site) -> None:
    site.hosts[1].mainstay("keys", "rotate", "secrets")
    site.hosts[1].mainstay("keys", "drop", "secrets")
    # A running process may have cached the decrypted secrets.
    site.hosts[-1].kill()
    site.hosts[-1].start()
    site.check_logins()


def check_status_without_etcd(site: Site) -> None:
    site.cluster.etcd.kill()
    with ThreadPoolExecutor() as pool:
        for done in pool.map(lambda host: host.attempt_remote(site.operator, "status", "--check"), site.hosts):
            assert done.returncode == 1 and "[etcd-member-down]" in done.stdout, done


def check_restore(site: Site, backup: Path) -> None:
    for host in site.hosts:
        host.kill()
    key = site.first.home.rename(site.lab.dir / "lost") / "unlock.key"
    site.first.mainstay("restore", "--from", backup, "--unlock-key", key, "--store=embedded", "--yes-new-generation")
    site.first.start()
    site.hosts = [site.first]
    site.check_logins()
    report = json.loads(site.first.run_remote(site.operator, "ldap", "sync", "--json"))
    assert (report["users"], report["changes"]) == (NEW_USERS + 4, 0), report


def check(lab: Lab) -> None:
    site = Site(lab)
    site.check_logins()
    check_remote_commands(site)
    check_many_groups(site)
    check_killed_synchronization(site)
    check_idle_passes(site)
    check_leaver(site)
    check_key_rotation(site)
    backup = lab.dir / "backup"
    site.first.mainstay("backup", "--to", f"{backup}/")
    check_status_without_etcd(site)
    check_restore(site, backup)
