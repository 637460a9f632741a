"""OpenLDAP: logins, kinds of groups, leavers, failing servers, and settings through Keystone's API."""

import hashlib
import json
import signal
from concurrent.futures import ThreadPoolExecutor

from cell_lab import read_blocks, token_of
from company import PROJECT, Company
from directories import BASE, PASSWORD, OpenLdap, format_entry, start_openldap
from lab import Lab
from processes import wait_for


def check(lab: Lab) -> None:
    server = start_openldap(lab)
    company = Company(lab, server)
    assert "OpenLDAP" in company.add_directory("--option=page_size=2")
    company.check_names()
    company.check_client()
    check_groups(company, server)
    company.check_leavers()
    check_partial_lists(company, server)
    check_failover(company, server)
    check_secrets(company, server)
    check_keystone_settings(company, server)


def check_groups(company: Company, server: OpenLdap) -> None:
    name = "Zoë (a*b), c+d\\e"
    server.add_user(name)
    server.add_group("first", [server.group_dn("second"), server.user_dn(name).upper()])
    server.add_group("second", [server.group_dn("first"), f"uid=gone,{BASE}"])
    unique = {"objectClass": "groupOfUniqueNames", "uniqueMember": server.group_dn("second")}
    server.modify(format_entry(server.group_dn("unique"), cn="unique", **unique))
    server.modify(
        format_entry(server.group_dn("unix"), objectClass="posixGroup", cn="unix", gidNumber="7", memberUid="dave")
    )
    referral = {"objectClass": ["referral", "extensibleObject"], "ref": ["ldap://127.0.0.1:1/dc=branch"]}
    server.run_tool("ldapadd", "-M", stdin=format_entry(f"ou=branch,{BASE}", ou="branch", **referral))
    token_of(company.log_in(name))
    assert company.list_groups(name) == {"first", "second", "unique"}
    company.synchronize()
    assert company.list_groups(name) == {"first", "second", "unique"}
    assert company.list_groups("dave") == {"unix"}


def check_partial_lists(company: Company, server: OpenLdap) -> None:
    tokens = [token_of(company.log_in(name, scope=PROJECT)) for name in ["alice", "bob"]]
    for rule, message in [
        (f"limits dn.exact={server.bind_dn} size=3 size.prtotal=3", "size limit"),
        ('access to dn.regex="^uid=[abc]" by * none', "3 users"),
        ("access to attrs=uid by * none", "vanished"),
        (f'access to dn.subtree="ou=groups,{BASE}" by * none', "vanished"),
        ("access to attrs=member,uniqueMember,memberUid by * none", "vanished"),
        (f'access to dn.subtree="ou=people,{BASE}" by * none', "may not read"),
    ]:
        restart(server, rule)
        assert message in (output := company.synchronize()), (rule, output)
        assert message in (output := company.read_output("status")), (rule, output)
        assert all(map(company.is_valid, tokens)), rule
    restart(server, "")
    wait_for("a healthy directory", lambda: "LDAP directory" not in company.read_output("status"))


def restart(server: OpenLdap, rules: str) -> None:
    server.stop()
    server.configure(rules)
    server.start()


def check_failover(company: Company, server: OpenLdap) -> None:
    """The replica, with StartTLS, receives no changes."""
    replica = OpenLdap(company.lab, "replica")
    replica.load(server.dump())
    replica.start()
    urls = ["--url", server.url, "--url", replica.starttls_url]
    assert "password again" in company.read_output("ldap", "set", "corp", *urls)
    company.cell.mainstay("ldap", "set", "corp", *urls, "--bind-password-file", server.password_file)
    server.set_enabled("bob", False)
    company.synchronize()
    server.process.send_signal(signal.SIGSTOP)
    token = token_of(company.log_in("alice", scope=PROJECT))
    assert "may lag" in company.synchronize()
    assert company.log_in("bob").status == 401
    replica.process.send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor(40) as pool:
        waiting = [pool.submit(company.log_in, "alice") for _ in range(40)]
        for _ in range(5):
            company.cell.fetch_admin_token()
            assert company.is_valid(token)
        assert not any(login.done() for login in waiting), "local logins overtake those that wait"
        assert {login.result().status for login in waiting} == {503}
    for stopped in server, replica:
        stopped.process.send_signal(signal.SIGCONT)


def check_secrets(company: Company, server: OpenLdap) -> None:
    company.cell.mainstay("keys", "rotate", "secrets")
    company.cell.mainstay("keys", "drop", "secrets")
    token_of(company.log_in("alice"))
    files = [company.cell.log, *(path for path in company.cell.home.rglob("*") if path.is_file())]
    for secret in server.bind_password, PASSWORD:
        assert [path for path in files if secret.encode() in path.read_bytes()] == []
    log = company.read_output("audit", "log", "--json", "--limit=1000")
    for text in ["synchronize LDAP directory", "the password is empty", "the directory refused the password"]:
        assert text in log, (text, log[:2000])


def check_keystone_settings(company: Company, server: OpenLdap) -> None:
    """The manual's request, for the default domain, whose local `admin` has a namesake in the directory."""
    server.add_user("admin")
    [request] = read_blocks("operator/ldap.md", "Use Keystone's settings", "json")
    config = json.loads(request.replace("dc=example,dc=com", BASE))
    config["config"]["ldap"].update(url=server.url, user=server.bind_dn, password=server.bind_password)
    config["config"]["ldap"]["tls_cacertfile"] = str(company.cell.ca)
    assert server.bind_password not in str(company.call("PUT", "/domains/default/config", config).json())
    assert company.cell.log_in("alice", PASSWORD).status == 503
    wait_for("a TLS problem", lambda: "TLS failed" in company.read_output("status"))
    config["config"]["ldap"]["tls_cacertfile"] = str(server.certificates.ca)
    company.call("PATCH", "/domains/default/config", config).json()
    login = company.cell.log_in("alice", PASSWORD)
    assert login.json()["token"]["user"]["id"] == hashlib.sha256(b"defaultuseralice").hexdigest()
    company.cell.mainstay("ldap", "sync", "Default")
    assert company.cell.log_in("admin", PASSWORD).status == 401
    company.cell.fetch_admin_token()
    company.call("DELETE", "/domains/default/config").json()
    assert not company.is_valid(token_of(login))
