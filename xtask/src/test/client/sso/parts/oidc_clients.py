"""Each login plugin of the `openstack` client; Terraform with an application credential, and its expiry."""

import json
import re
from collections.abc import Callable
from urllib.parse import urlencode

from selenium.webdriver.common.by import By

from cell_lab import read_blocks, token_of
from chromium import until
from federation import Company, enter_password, read_query, send_bearer
from keycloak import CLIENT, CLIENT_SECRET, PASSWORD, PUBLIC_CLIENT
from lab import Lab
from processes import Variables, find_free_port, serve, wait_for
from terraform_cli import PROVIDER, run_terraform

PAGE = "tenant/login.md"


def check(lab: Lab) -> None:
    company = Company(lab)
    check_plugins(lab, company)
    credential = create_credential(lab, company)
    check_terraform(lab, company, credential)
    check_expiry(company, credential)


def write_clouds(lab: Lab, company: Company, auth_type: str) -> dict[str, str]:
    """Writes the manual's file for a plugin, and returns the variables that select it."""
    [clouds] = read_blocks(PAGE, "Command line", "yaml")
    clouds = clouds.replace("https://cloud.example.com:8774", company.cell.url)
    clouds = clouds.replace("https://login.example.com/realms/corp", company.realm.issuer)
    if auth_type in ("v3oidcaccesstoken", "v3websso"):
        clouds = re.sub(r" +(client_id|discovery_endpoint): .*\n", "", clouds)
    if auth_type in ("v3oidcpassword", "v3oidcauthcode"):
        clouds += "      client_secret: unused\n"
    if auth_type == "v3oidcclientcredentials":
        clouds = clouds.replace(PUBLIC_CLIENT, CLIENT)
    (lab.dir / "clouds.yaml").write_text(clouds.replace("v3oidcdeviceauthz", auth_type))
    files = {"OS_CLIENT_CONFIG_FILE": str(lab.dir / "clouds.yaml"), "OS_CACERT": str(company.cell.ca_bundle)}
    return {**files, "OS_CLOUD": "corp", "HOME": str(lab.dir), "BROWSER": "true"}


def check_plugins(lab: Lab, company: Company) -> None:
    realm = company.realm
    alice = send_bearer(company.cell, company.fetch_token()).json()["token"]["user"]["id"]

    def log_in(auth_type: str, *options: str) -> str:
        return str(lab.openstack_json(write_clouds(lab, company, auth_type), *options, "token", "issue")["user_id"])

    password = ["--os-username", "alice", "--os-password", PASSWORD]
    assert log_in("v3oidcpassword", *password, "--os-access-token-type", "id_token") == alice
    assert log_in("v3oidcaccesstoken", "--os-access-token", company.fetch_token()) == alice
    target = "http://127.0.0.1/done"
    query = urlencode({"client_id": PUBLIC_CLIENT, "response_type": "code", "scope": "openid", "redirect_uri": target})
    code = read_query(company.authorize(f"{realm.issuer}/protocol/openid-connect/auth?{query}"))["code"]
    assert log_in("v3oidcauthcode", f"--os-code={code}", "--os-redirect-uri", target) == alice
    [account] = realm.administer("GET", f"/users?exact=true&username=service-account-{CLIENT}")
    [group] = realm.administer("GET", "/groups")
    realm.administer("PUT", f"/users/{account['id']}/groups/{group['id']}")
    assert log_in("v3oidcclientcredentials", "--os-client-secret", CLIENT_SECRET) != alice

    browser = lab.start_browser()

    def log_in_with_browser(auth_type: str, confirm: Callable[[str], None], *options: str) -> None:
        log = lab.dir / f"{auth_type}.log"
        variables = write_clouds(lab, company, auth_type)
        with serve(log, lab.tools / "openstack/bin/openstack", *options, "token", "issue", env=variables) as client:
            confirm(wait_for("the URL", lambda: re.search(r"go to: (\S+)\n", log.read_text()))[1])
            assert client.wait(120) == 0 and alice in log.read_text(), log.read_text()

    def confirm_device(url: str) -> None:
        browser.get(url)
        enter_password(browser, "alice")
        until("the consent page", lambda: browser.find_elements(By.NAME, "accept"), 90)[0].click()

    log_in_with_browser("v3oidcdeviceauthz", confirm_device)
    port = str(find_free_port())
    company.cell.mainstay("config", "set", "identity.trusted_dashboards", f"http://127.0.0.1:{port}/auth/websso/")
    log_in_with_browser("v3websso", browser.get, "--os-redirect-host", "127.0.0.1", "--os-redirect-port", port)


def create_credential(lab: Lab, company: Company) -> dict[str, str]:
    [script] = read_blocks(PAGE, "Terraform and scripts")
    variables = write_clouds(lab, company, "v3oidcpassword")
    lab.run_script(script, {**variables, "OS_USERNAME": "alice", "OS_PASSWORD": PASSWORD})
    created = json.loads((lab.dir / "credential.json").read_text())
    return {name.lower(): value for name, value in created.items() if name.lower() in ("id", "secret")}


def check_terraform(lab: Lab, company: Company, credential: Variables) -> None:
    cell = company.cell
    configuration = {
        "terraform": {"required_providers": {"openstack": {"source": PROVIDER}}},
        "resource": {"openstack_networking_network_v2": {"backend": {"name": "backend"}}},
    }
    (lab.dir / "main.tf.json").write_text(json.dumps(configuration))
    variables = {
        "OS_AUTH_URL": cell.auth_url,
        "OS_CACERT": str(cell.ca),
        "OS_APPLICATION_CREDENTIAL_ID": credential["id"],
        "OS_APPLICATION_CREDENTIAL_SECRET": credential["secret"],
    }
    admin = cell.fetch_admin_token()
    for command, count in (("apply", 1), ("destroy", 0)):
        run_terraform(lab.tools, lab.dir, variables, command, "-auto-approve")
        assert len(cell.call("GET", "/network/v2.0/networks?name=backend", admin).json()["networks"]) == count


def check_expiry(company: Company, credential: Variables) -> None:
    cell = company.cell
    login = {"auth": {"identity": {"methods": ["application_credential"], "application_credential": credential}}}
    cell.mainstay("sso", "set", "corp", "--lifetime", "1m")
    federated = token_of(send_bearer(cell, company.fetch_token()))
    delegated = token_of(cell.call("POST", "/identity/v3/auth/tokens", body=login))

    def try_all() -> set[int]:
        uses = [cell.call("GET", "/identity/v3/auth/projects", token) for token in (federated, delegated)]
        return {response.status for response in [*uses, cell.call("POST", "/identity/v3/auth/tokens", body=login)]}

    assert try_all() == {200, 201}
    wait_for("the expiry", lambda: cell.call("GET", "/compute/v2.1/servers", delegated).status == 401, 150)
    assert try_all() == {401}
    token_of(send_bearer(cell, company.fetch_token()))
    token_of(cell.call("POST", "/identity/v3/auth/tokens", body=login))
