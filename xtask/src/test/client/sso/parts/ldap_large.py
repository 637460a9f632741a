"""A directory of 50,000 users, each in one of 500 teams and, through that, in one group for all."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cell_lab import token_of
from company import PROJECT, Company
from console import open_console
from directories import start_openldap
from lab import Lab
from person import Person
from processes import wait_for

USERS = 50_000
TEAMS = 500


@contextmanager
def measure(label: str) -> Iterator[None]:
    started = time.monotonic()
    yield
    print(f"{label}: {time.monotonic() - started:.1f} s", flush=True)


def check_console(operator: Person) -> None:
    operator.logs_in_as_operator()
    with measure("the console's list of users"):
        operator.goes("Users")
        operator.sees_row("alice", "LDAP")
    with measure("a search in that list"):
        operator.searches("user31415")
        operator.sees_column("Name", ["user31415"])
    operator.goes("Logins")
    operator.opens("Add operator")
    with measure("the console's user picker"):
        operator.finds("", "[type=search]").send_keys("user4")
        wait_for("the exact match", lambda: operator.value("User") == "user4 (corp)")
    operator.submits()
    operator.sees_row("user4", "Read-only")


def check(lab: Lab) -> None:
    server = start_openldap(lab)
    server.stop()
    names = [f"user{number}" for number in range(USERS)]
    teams = {f"team{number}": list(map(server.user_dn, names[number::TEAMS])) for number in range(TEAMS)}
    groups = {**teams, "staff": list(map(server.group_dn, teams))}
    server.load("".join([*map(server.format_user, names), *(server.format_group(*group) for group in groups.items())]))
    server.start()
    company = Company(lab, server)

    def synchronize() -> list[int]:
        report = json.loads(company.cell.mainstay("ldap", "sync", "corp", "--json"))
        return [int(report.get(count, 0)) for count in ["users", "groups", "changes"]]

    def read_revision() -> int:
        return int(json.loads(company.cell.mainstay("status", "--json"))["revision"])

    def count_sent_bytes() -> int:
        return int(Path(f"/proc/{server.process.pid}/io").read_text().split("wchar:")[1].split()[0])

    def is_pass_without_commit() -> bool:
        revision = read_revision()
        # Two lists contain a whole pass.
        end = count_sent_bytes() + 2 * list_bytes
        wait_for("two periodic passes", lambda: count_sent_bytes() > end)
        return read_revision() == revision

    with measure("set-up with the first synchronization"):
        company.add_directory("--grant=staff=reader@web", "--option=sync_interval=2m")
    list_bytes = count_sent_bytes()
    with measure("unchanged synchronization"):
        assert synchronize() == [USERS + 4, TEAMS + 4, 0]
    with measure("login"):
        token = token_of(company.log_in(names[-1], scope=PROJECT))
    assert company.list_groups(names[-1]) == {"staff", f"team{TEAMS - 1}"}
    domain = company.find("domains", "corp")["id"]
    with measure("page of 100 users"):
        assert len(company.call("GET", f"/users?domain_id={domain}&limit=100").json()["users"]) == 100
    with measure("page of 100 users by name"):
        assert (
            company.call("GET", f"/users?domain_id={domain}&limit=100&sort_key=name").json()["users"][0]["name"]
            == "alice"
        )
    with measure("list of all users"):
        assert len(company.call("GET", f"/users?domain_id={domain}").json()["users"]) == USERS + 4
    check_console(open_console(lab, company.cell))
    server.set_enabled(names[-1], False)
    synchronize()
    assert not company.is_valid(token)
    assert company.cell.mainstay("audit", "log", "--limit=0").count("synchronize LDAP directory") in range(2, 60)
    assert "synchronize LDAP directory" in company.cell.mainstay("audit", "log", "--resource", names[-1])
    company.cell.mainstay("ldap", "set", "corp", "--option=sync_interval=5s")
    # At first, the audit log still archives the entries of the commands.
    wait_for("a pass without a commit", is_pass_without_commit, seconds=240)
