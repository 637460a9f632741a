"""A cell whose identity provider `corp` is a realm, and the steps of its logins."""

import html
import re
from collections.abc import Mapping
from urllib.parse import parse_qsl, urlsplit

from selenium import webdriver
from selenium.webdriver.common.by import By

from cell_lab import Cell
from chromium import until
from keycloak import CLIENT, CLIENT_SECRET, PASSWORD
from lab import Lab
from web import Response, request


class Company:
    """alice is a member of the project `web`, and bob has no group."""

    def __init__(self, lab: Lab, cell: Cell | None = None) -> None:
        self.cell = cell or lab.start_cell()
        self.realm = lab.create_realm({"alice": ["developers"], "bob": []}, self.cell)
        options = ["--issuer", self.realm.issuer, "--client-id", CLIENT, "--client-secret-file", "-"]
        options += ["--ca-file", str(lab.certificates.ca), "--grant", "developers=member@web"]
        self.cell.mainstay("sso", "add", "corp", *options, stdin=CLIENT_SECRET)

    def fetch_token(self, user: str = "alice") -> str:
        return str(self.realm.fetch_tokens(user)["access_token"])

    def change_client(self, name: str, changes: Mapping[str, object]) -> None:
        [client] = self.realm.administer("GET", f"/clients?clientId={name}")
        self.realm.administer("PUT", f"/clients/{client['id']}", {**client, **changes})

    def authorize(self, url: str) -> str:
        """Logs alice in at Keycloak without a browser, and returns the URL to which it redirects."""
        page = request("GET", url, self.realm.ca)
        [action] = re.findall(r'<form [^>]*action="([^"]+)"', page.text)
        form = {"username": "alice", "password": PASSWORD}
        response = request("POST", html.unescape(action), self.realm.ca, form=form, headers=return_cookies(page))
        return str(response.headers["Location"])


def send_bearer(cell: Cell, token: str, provider: str = "corp") -> Response:
    url = f"{cell.auth_url}/OS-FEDERATION/identity_providers/{provider}/protocols/openid/auth"
    return request("POST", url, cell.ca, headers={"Authorization": f"Bearer {token}"})


def return_cookies(response: Response) -> dict[str, str]:
    return {"Cookie": "; ".join(line.split(";")[0] for line in response.headers.get_all("Set-Cookie", []))}


def read_query(url: str) -> dict[str, str]:
    return dict(parse_qsl(urlsplit(url).query))


def enter_password(browser: webdriver.Chrome, user: str) -> None:
    """Submits Keycloak's login form."""
    [button] = until("Keycloak's form", lambda: browser.find_elements(By.ID, "kc-login"), 90)
    browser.find_element(By.ID, "username").send_keys(user)
    browser.find_element(By.ID, "password").send_keys(PASSWORD)
    button.click()
