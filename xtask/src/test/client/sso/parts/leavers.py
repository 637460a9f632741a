"""Federated users in the identity API, and the end of their access."""

from typing import Any

import keycloak
from cell_lab import Cell, token_of
from lab import Lab
from processes import wait_for
from web import Response, request

PROVIDER = "/OS-FEDERATION/identity_providers/corp"


class Company:
    """A cell behind a realm, set up through Keystone's API. The group `devs` is a member of the project `web`."""

    def __init__(self, cell: Cell, realm: keycloak.Realm) -> None:
        self.cell = cell
        self.realm = realm
        self.admin = cell.fetch_admin_token()
        oidc = {"issuer": realm.issuer, "audiences": [keycloak.CLIENT], "ca_certificate": realm.ca.read_text()}
        self.domain = self.store("PUT", PROVIDER, "identity_provider", enabled=True, oidc=oidc)["domain_id"]
        rule = {
            "remote": [{"type": "OIDC-email"}, {"type": "OIDC-groups"}],
            "local": [{"user": {"name": "{0}"}}, {"groups": "{1}", "domain": {"id": self.domain}}],
        }
        self.store("PUT", "/OS-FEDERATION/mappings/corp", "mapping", rules=[rule])
        self.store("PUT", f"{PROVIDER}/protocols/openid", "protocol", mapping_id="corp")
        self.group = self.store("POST", "/groups", "group", name="devs", domain_id=self.domain)["id"]
        self.project = self.store("POST", "/projects", "project", name="web", domain_id=self.domain)["id"]
        role = self.call("GET", "/roles?name=member").json()["roles"][0]["id"]
        self.call("PUT", f"/projects/{self.project}/groups/{self.group}/roles/{role}").json()

    def call(self, method: str, path: str, body: object = None, token: str = "") -> Response:
        return self.cell.call(method, f"/identity/v3{path}", token or self.admin, body)

    def store(self, method: str, path: str, kind: str, **attributes: object) -> Any:
        return self.call(method, path, {kind: attributes}).json()[kind]

    def log_in(self, user: str) -> Response:
        headers = {"Authorization": f"Bearer {self.realm.fetch_tokens(user)['access_token']}"}
        return request("POST", f"{self.cell.auth_url}{PROVIDER}/protocols/openid/auth", self.cell.ca, headers=headers)

    def prove(self, method: str, proof: object, scope: object = None) -> Response:
        auth = {"identity": {"methods": [method], method: proof}, "scope": scope}
        return self.cell.call("POST", "/identity/v3/auth/tokens", body={"auth": auth})

    def rescope(self, login: Response, method: str = "token") -> Response:
        return self.prove(method, {"id": token_of(login)}, {"project": {"id": self.project}})


def check_bodies(company: Company) -> None:
    federated = [{"idp_id": "corp", "protocols": [{"protocol_id": "openid", "unique_id": "bob@example.test"}]}]
    bob = company.store("POST", "/users", "user", name="bob", domain_id=company.domain, federated=federated)
    assert bob["federated"] == federated, bob
    login = company.log_in("bob")
    token = login.json()["token"]
    assert (token["methods"], token["user"]["id"]) == (["openid"], bob["id"]), token
    origin = {"identity_provider": {"id": "corp"}, "protocol": {"id": "openid"}, "groups": [{"id": company.group}]}
    assert token["user"]["OS-FEDERATION"] == origin, token
    for method in ("token", "openid"):
        scoped = company.rescope(login, method).json()["token"]
        assert (scoped["user"], scoped["expires_at"]) == (token["user"], token["expires_at"]), scoped
    for kind, expected in {"projects": ["web"], "domains": []}.items():
        found = company.call("GET", f"/OS-FEDERATION/{kind}", token=token_of(login)).json()[kind]
        assert [scope["name"] for scope in found] == expected, found
    for query, count in {"idp_id=corp": 1, "unique_id=bob@example.test": 1, "idp_id=corp&protocol_id=saml2": 0}.items():
        assert len(company.call("GET", f"/users?{query}").json()["users"]) == count, query
    (group,) = company.call("GET", f"/users/{bob['id']}/groups").json()["groups"]
    assert group["membership_expires_at"] > token["expires_at"], group
    assert company.call("PATCH", f"/users/{bob['id']}", {"user": {"password": keycloak.PASSWORD}}).status == 403

    role = company.call("GET", "/roles?name=manager").json()["roles"][0]["id"]
    company.call("PUT", f"/domains/{company.domain}/users/{bob['id']}/roles/{role}").json()
    manager = token_of(company.prove("token", {"id": token_of(login)}, {"domain": {"id": company.domain}}))
    for ids, status in ((federated, 403), ([], 201)):
        assert company.call("POST", "/users", {"user": {"name": "carol", "federated": ids}}, manager).status == status


def check_end_of_access(company: Company) -> None:
    login = company.rescope(company.log_in("alice"))
    token = token_of(login)
    path = f"/users/{login.json()['token']['user']['id']}/application_credentials"
    created = company.call("POST", path, {"application_credential": {"name": "ci"}}, token).json()
    credential = {key: created["application_credential"][key] for key in ("id", "secret")}

    def read_statuses() -> list[int]:
        servers = company.cell.call("GET", "/compute/v2.1/servers", token)
        return [servers.status, company.prove("application_credential", credential).status]

    assert read_statuses() == [200, 201]
    company.cell.mainstay("config", "set", "identity.authorization_minutes", "1")
    wait_for("the expiry", lambda: company.call("GET", "/auth/projects", token=token).status == 401, 180)
    assert read_statuses() == [401, 401]
    company.store("PATCH", PROVIDER, "identity_provider", authorization_ttl=60)
    token = token_of(company.rescope(company.log_in("alice")))
    assert read_statuses() == [200, 201]

    # Keycloak omits the claim of a user without groups, so no rule matches.
    (alice,) = company.realm.administer("GET", "/users?username=alice")
    (devs,) = company.realm.administer("GET", "/groups")
    company.realm.administer("DELETE", f"/users/{alice['id']}/groups/{devs['id']}")
    assert company.log_in("alice").status == 401
    assert read_statuses() == [401, 401]


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    company = Company(cell, lab.create_realm({"alice": ["devs"], "bob": ["devs"]}, cell))
    check_bodies(company)
    check_end_of_access(company)
