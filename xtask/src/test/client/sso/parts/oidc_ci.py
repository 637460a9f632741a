"""A CI platform behind an HTTP proxy: a job's login, and local logins while the platform hangs."""

from concurrent.futures import ThreadPoolExecutor

from cell_lab import Cell, read_blocks, token_of
from federation import send_bearer
from issuer import ISSUER, Platform
from lab import Lab
from processes import attempt, wait_for

WAITING_MAX = 64


def check(lab: Lab) -> None:
    platform = Platform(lab)
    cell = platform.start_cell(lab)
    add = ["sso", "add", "ci", "--issuer", ISSUER, "--audience", "cloud"]
    add += ["--require", "repository=acme/app", "--grant", "member@builds"]
    untrusted = attempt(cell.binary, *add, "--home", cell.home)
    assert untrusted.returncode != 0 and "not trusted" in untrusted.stderr, untrusted.stderr
    cell.mainstay(*add, "--ca-file", platform.certificate)

    [job] = read_blocks("tenant/login.md", "CI jobs")
    variables = {"OS_AUTH_URL": cell.auth_url, "OS_CACERT": str(cell.ca), "ID_TOKEN": platform.issue_token()}
    assert "staging" in lab.run_script(job, variables)
    for token in (platform.issue_token(repository="acme/app2"), platform.issue_token(audience="other")):
        assert send_bearer(cell, token, "ci").status == 401
    assert cell.call("GET", "/console/sso").json()["providers"] == []
    check_hang(cell, platform)


def check_hang(cell: Cell, platform: Platform) -> None:
    def is_reported() -> bool:
        return "identity-provider-failing" in attempt(cell.binary, "status", "--json", "--home", cell.home).stdout

    known_key = platform.issue_token()
    new_key = platform.issue_token(key_id="2")
    platform.responsive.clear()
    with ThreadPoolExecutor(WAITING_MAX + 16) as pool:
        logins = [pool.submit(send_bearer, cell, new_key, "ci") for _ in range(WAITING_MAX + 16)]
        wait_for("the refusal of the excess", lambda: sum(login.done() for login in logins) >= 16)
        cell.fetch_admin_token()
        cell.call("GET", "/identity/v3/auth/projects", token_of(send_bearer(cell, known_key, "ci"))).json()
        assert sum(not login.done() for login in logins) == WAITING_MAX
        assert {login.result().status for login in logins} == {503}
    wait_for("the problem", is_reported)
    platform.responsive.set()
    wait_for("the end of the problem", lambda: not is_reported(), 150)
