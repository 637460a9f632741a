"""A provider in the console: its forms, logins through Keycloak, and a leaver."""

import re

from selenium.webdriver.common.by import By

import keycloak
from chromium import until
from console import download_clouds, open_console
from federation import enter_password
from lab import Lab
from person import Person
from processes import serve, wait_for


def log_in(me: Person, user: str, path: str) -> None:
    me.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
    me.open(path)
    me.finds("Log in with corp", "button")
    me.picture("login")
    me.presses("Log in with corp")
    enter_password(me.driver, user)
    until("the return to the cell", lambda: me.driver.current_url.startswith(me.url), 60)


def check_device_flow(lab: Lab, me: Person) -> None:
    """With the downloaded files. The browser is still logged in at Keycloak."""
    me.open("/project/credentials")
    download_clouds(me)
    log = lab.dir / "client.log"
    command = ["env", f"--chdir={lab.dir}", f"{lab.tools}/openstack/bin/openstack", "server", "list"]
    with serve(log, *command, env={"HOME": str(lab.dir), "OS_CLOUD": "mainstay"}) as client:
        me.driver.get(wait_for("the URL", lambda: re.search(r"go to: (\S+)\n", log.read_text()))[1])
        until("the consent page", lambda: me.driver.find_elements(By.NAME, "accept"), 90)[0].click()
        assert client.wait(120) == 0, log.read_text()


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    realm = lab.create_realm({"alice": ["developers"], "carol": ["cloud-ops"], "dave": ["sales"]}, cell)
    operator = open_console(lab, cell)
    operator.logs_in_as_operator()
    operator.goes("Logins")
    operator.opens("Add provider")
    operator.fills({"Name": "corp", "Issuer": realm.issuer, "Client ID": keycloak.CLIENT})
    operator.sends({"Client secret": keycloak.CLIENT_SECRET, "Group": "developers", "Project": "web"})
    operator.sees_error("certificate")
    operator.pastes("CA certificates", lab.certificates.ca.read_text())
    operator.submits()
    operator.does("Add group", {"Group": "cloud-ops", "Access": "Full operator"})
    for user, texts in (("alice", ("Passed", "member on")), ("dave", ("Failed", "sales"))):
        operator.opens("Test")
        operator.pastes("Token or claims", realm.fetch_tokens(user)["access_token"])
        operator.submits()
        operator.sees(*texts)
        operator.picture(f"test-{user}")
        operator.presses("Done")
    operator.picture("logins")

    me = open_console(lab, cell)
    log_in(me, "dave", "/")
    me.sees("rule")
    me.picture("refusal")
    log_in(me, "carol", "/nodes?q=node-1")
    me.sees_row("node-1")
    assert me.driver.current_url == f"{cell.url}/nodes?q=node-1"
    log_in(me, "alice", "/account")
    me.sees("identity provider manages your password", "web")
    me.open("/project/credentials")
    me.sees("You have no password in this cloud")
    me.does("New credential", {"Name": "laptop"})
    me.finds("Done", "button")
    download_clouds(me)
    assert lab.openstack_json({"OS_CLOUD": "mainstay"}, "server", "list") == []
    operator.goes("Users")
    operator.sees_row("alice", "SSO", "corp")

    operator.goes("Logins")
    operator.presses("More")
    operator.does("Edit", {"Further audiences": keycloak.PUBLIC_CLIENT})
    check_device_flow(lab, me)
    operator.presses("More")
    operator.does("Edit", {"Membership lifetime": "1m"})
    log_in(me, "alice", "/servers")
    me.sees("There are no servers yet")
    until("the end of the membership", lambda: "Your login has ended" in me.text(), 180)
    operator.presses("More")
    operator.does("Remove", {"Confirmation": "corp"})
    operator.sees("Only local users can log in")
