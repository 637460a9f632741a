"""The commands `mainstay ldap`, against OpenLDAP."""

import json

from cell_lab import token_of
from directories import PASSWORD, start_openldap
from lab import Lab
from processes import attempt


def check(lab: Lab) -> None:
    directory = start_openldap(lab)
    cell = lab.start_cell()

    def refuse(expected: str, *words: str, stdin: str = "") -> None:
        done = attempt(lab.binary, "ldap", *words, "--home", cell.home, stdin=stdin)
        assert done.returncode == 1 and expected in done.stdout + done.stderr, done

    add = ["add", "corp", *directory.flags()]
    refuse("has no group", *add, "--grant", "enginering=member@shop")
    refuse("no role", *add, "--grant", "engineering=membr@shop")
    refuse("user_filtr", *add, "--option", "user_filtr=(uid=*)")
    refuse("belongs to other users", "add", "default", *directory.flags())
    assert len(cell.call("GET", "/identity/v3/domains", cell.fetch_admin_token()).json()["domains"]) == 1

    add += ["--grant", f"{directory.group_dn('engineering')}=member@shop", "--operator", "Cloud-Ops"]
    assert "detected OpenLDAP" in cell.mainstay("ldap", *add)
    assert cell.mainstay("ldap", *add).startswith("no changes\n")
    [shown] = json.loads(cell.mainstay("ldap", "list", "--json"))
    assert (shown["base"], shown["users"], shown["access"]["operators"]) == (directory.base, 4, ["cloud-ops"]), shown
    assert directory.bind_password not in json.dumps(shown) + cell.mainstay("audit", "log", "--json")

    report = json.loads(cell.mainstay("ldap", "test", "alice", "--json", "--password-file", "-", stdin=PASSWORD))
    assert report["roles"] == [{"group": "engineering", "role": "member", "project": "corp/shop"}], report
    (lab.dir / "clouds.yaml").write_text(shown["clouds_yaml"].replace("USER", "alice"))
    login = {"OS_CLOUD": "corp", "OS_PASSWORD": PASSWORD, "OS_CACERT": str(cell.ca)}
    assert lab.openstack_json(login, "token", "issue")["user_id"] == report["user_id"]
    assert json.loads(cell.mainstay("ldap", "test", "corp", "--json", "carol"))["operator_role"] == "full"
    refuse("refused the password", "test", "alice", "--password-file", "-", stdin="wrong")
    refuse("has no role", "test", "dave")
    refuse("no entry has this name", "test", "a*")

    # The group is newer than the last synchronisation.
    directory.add_group("Büro @ Köln", [directory.user_dn("dave")])
    cell.mainstay("ldap", "set", "corp", "--grant", "Büro @ Köln=reader@shop", "--user-filter", "(!(uid=bob))")
    assert "corp/shop" in cell.mainstay("ldap", "test", "dave")
    refuse("does not match the filter", "test", "bob")
    move = ["set", "corp", "--url", directory.starttls_url]
    refuse("password again", *move)
    cell.mainstay("ldap", *move, "--bind-password-file", directory.password_file, "--user-filter", "")
    cell.mainstay("ldap", "test", "bob")
    assert json.loads(cell.mainstay("ldap", "sync", "--json"))["changes"] == 0

    token = token_of(cell.log_in("alice", PASSWORD, "corp", "unscoped"))
    directory.stop()
    cell.mainstay("ldap", "set", "corp", "--revoke", "engineering=member@shop")
    assert cell.call("GET", "/identity/v3/auth/projects", token).json()["projects"] == []
    assert "revoked the operator role of cloud-ops" in cell.mainstay("ldap", "remove", "corp")
    assert cell.call("GET", "/identity/v3/auth/projects", token).status == 401
    refuse("no directory", "show", "corp")

    directory.start()
    cell.mainstay("ldap", *add)
    assert cell.log_in("alice", PASSWORD, "corp").json()["token"]["user"]["id"] == report["user_id"]
    assert cell.call("GET", "/identity/v3/auth/projects", token).status == 401
