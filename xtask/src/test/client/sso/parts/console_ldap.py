"""A directory in the console: its forms, a login, named operators, and a leaver."""

import getpass

from console import download_clouds, open_console
from directories import PASSWORD, start_openldap
from lab import Lab
from person import Person


def check_named_operator(operator: Person, me: Person) -> None:
    """carol has no project."""
    me.open("/nodes")
    me.logs_in("carol", PASSWORD)
    me.sees("no role in any project")
    operator.does("Add group", {"Group": "cloud-ops", "Access": "Read-only operator"})
    me.sees("Read-only", "node-1")
    me.goes("Logins")
    me.sees_row("developers", "member", "web")
    assert not me.script("return document.querySelectorAll('main :is(.actions, td) button').length")

    operator.does("Add operator", {"User": "carol (staff)", "Role": "Full operator"})
    operator.sees("through the group")
    operator.presses("Done")
    me.sees("Add directory")
    me.goes("Projects")
    me.does("New project", {"Name": "research"})
    me.open("/audit?action=change")
    me.sees_row("operator/carol@staff", "research")
    me.sees_row("operator/admin (", getpass.getuser())
    me.sees_row("Operator role", "of user carol")
    me.picture("audit")
    operator.picture("logins")
    operator.does("Revoke", row="carol")
    me.sees("Read-only")


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    directory = start_openldap(lab)
    operator = open_console(lab, cell)
    operator.logs_in_as_operator()
    operator.goes("Logins")
    operator.opens("Add directory")
    operator.fills({"Name": "staff", "Servers": directory.url, "Bind DN": directory.bind_dn, "Bind password": "wrong"})
    operator.pastes("CA certificates", lab.certificates.ca.read_text())
    operator.sends({"Group": "developers", "Project": "web"})
    operator.sees_error("password")
    operator.submits({"Bind password": directory.bind_password})
    operator.sees_row("developers", "member", "web")
    for user, texts in (("alice", ("Passed", "member on", directory.user_dn("alice"))), ("dave", ("Failed",))):
        operator.does("Test", {"User": user})
        operator.sees(*texts)
        operator.picture(f"test-{user}")
        operator.presses("Done")
    operator.presses("More")
    operator.does("Edit", {"User filter": "(!(uid=dave))"})
    operator.sees("(!(uid=dave))")
    operator.goes("Users")
    operator.sees_row("alice", "LDAP", "staff")
    operator.picture("users")
    operator.goes("Logins")

    me = open_console(lab, cell)
    me.open("/account")
    me.presses("staff")
    me.fills({"User": "alice", "Password": "wrong\n"})
    me.sees_error("Login failed")
    me.picture("login")
    me.logs_in("alice", PASSWORD)
    me.sees("directory manages your password")
    me.sees_no("Change password")
    me.open("/project/credentials")
    download_clouds(me)
    assert lab.openstack_json({"OS_CLOUD": "mainstay", "OS_PASSWORD": PASSWORD}, "server", "list") == []
    directory.set_enabled("alice", False)
    operator.presses("More")
    operator.does("Synchronise")
    operator.presses("Done")
    me.sees("Your login has ended")

    check_named_operator(operator, me)
    operator.presses("More")
    operator.does("Remove", {"Confirmation": "staff"})
    operator.sees("Only local users can log in")
    me.sees("Your login has ended")
