"""Keycloak's tokens: each refusal with its entries in both logs, all algorithms, and rotated keys and secrets."""

import base64
import time
from urllib.parse import urlencode

from cell_lab import Cell, token_of
from federation import Company, read_query, return_cookies, send_bearer
from keycloak import CLIENT, CLIENT_SECRET, PUBLIC_CLIENT
from lab import Lab
from processes import attempt, wait_for
from web import Response, request

WEBSSO = "/identity/v3/auth/OS-FEDERATION/identity_providers/corp/protocols/openid/websso"
KEY_PROVIDER = "org.keycloak.keys.KeyProvider"


def check(lab: Lab) -> None:
    company = Company(lab)
    check_refusals(lab, company)
    check_key_rotation(company)
    check_algorithms(company)
    check_secret_rotation(company)
    logs = company.cell.log.read_text() + company.cell.mainstay("audit", "log", "--json")
    # Each JWT begins with these letters.
    assert CLIENT_SECRET not in logs and "eyJhbGci" not in logs


def expect_refusal(cell: Cell, response: Response, reason: str) -> None:
    assert response.status == 401, f"{reason}: {response.status} {response.text}"
    request_id = response.headers["X-OpenStack-Request-Id"]
    wait_for(reason, lambda: any(request_id in line and reason in line for line in cell.log.read_text().splitlines()))
    wait_for(f"{reason} in the audit log", lambda: reason in cell.mainstay("audit", "log", "--outcome", "denied"))


def run_code_flow(company: Company, **changes: str) -> Response:
    """Returns the callback's response. `changes` replace parameters on the way to Keycloak."""
    start = company.cell.call("GET", f"{WEBSSO}?console=/")
    url = start.headers["Location"]
    callback = company.authorize(f"{url.split('?')[0]}?{urlencode(read_query(url) | changes)}")
    return request("GET", callback, company.cell.ca, headers=return_cookies(start))


def check_refusals(lab: Lab, company: Company) -> None:
    cell = company.cell
    tokens = company.realm.fetch_tokens("alice")
    token_of(send_bearer(cell, tokens["access_token"]))
    assert run_code_flow(company).status == 302
    other_realm = lab.create_realm({"alice": ["developers"]})
    other_client = {"clientId": "wiki", "publicClient": True, "directAccessGrantsEnabled": True}
    company.realm.administer("POST", "/clients", other_client)
    header, claims, _ = tokens["access_token"].split(".")
    unsigned = base64.urlsafe_b64encode(b'{"alg": "none"}').decode()
    without_group = company.fetch_token("bob")
    for token, reason in (
        (other_realm.fetch_tokens("alice")["access_token"], "wrong issuer"),
        (company.realm.fetch_tokens("alice", "wiki")["access_token"], "wrong audience"),
        (f"{unsigned}.{claims}.", "wrong algorithm"),
        # Keycloak signs these with HMAC.
        (tokens["refresh_token"], "wrong algorithm"),
        (f"{header}.{claims}.{without_group.split('.')[2]}", "wrong signature"),
        ("opaque", "not active"),
        (without_group, "mapping"),
    ):
        expect_refusal(cell, send_bearer(cell, token), reason)
    company.change_client(PUBLIC_CLIENT, {"attributes": {"access.token.lifespan": "1"}})
    short_lived = company.fetch_token()
    company.change_client(PUBLIC_CLIENT, {"attributes": {"access.token.lifespan": "600"}})
    time.sleep(2)
    expect_refusal(cell, send_bearer(cell, short_lived), "has expired")
    expect_refusal(cell, run_code_flow(company, nonce="another"), "wrong nonce")
    expect_refusal(cell, run_code_flow(company, state="another"), "state does not belong")
    expect_refusal(cell, run_code_flow(company, code_challenge="a" * 43), "denied the login")
    expect_refusal(cell, cell.call("GET", f"{WEBSSO}?origin=https://other.test/auth/websso/"), "redirect target")


def check_key_rotation(company: Company) -> None:
    realm = company.realm
    old_token = company.fetch_token()
    [old_key] = realm.administer("GET", f"/components?type={KEY_PROVIDER}&name=rsa-generated")
    new_key = {"name": "new", "providerId": "rsa-generated", "providerType": KEY_PROVIDER}
    realm.administer("POST", "/components", {**new_key, "config": {"priority": ["200"]}})
    new_token = company.fetch_token()
    assert new_token.split(".")[0] != old_token.split(".")[0]
    token_of(send_bearer(company.cell, new_token))
    token_of(send_bearer(company.cell, old_token))
    realm.administer("DELETE", f"/components/{old_key['id']}")
    wait_for("the end of the withdrawn key", lambda: "no signing key" in send_bearer(company.cell, old_token).text, 150)


def check_algorithms(company: Company) -> None:
    tokens = []
    for algorithm in ("RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"):
        company.change_client(PUBLIC_CLIENT, {"attributes": {"access.token.signed.response.alg": algorithm}})
        tokens.append(company.fetch_token())
        assert algorithm.encode() in base64.urlsafe_b64decode(tokens[-1].split(".")[0] + "==")
    for token in tokens:
        token_of(send_bearer(company.cell, token))


def check_secret_rotation(company: Company) -> None:
    cell = company.cell

    def is_reported() -> bool:
        return "client secret" in attempt(cell.binary, "status", "--home", cell.home).stdout

    secret = "new~secret+with:100%&more"
    company.change_client(CLIENT, {"secret": secret, "attributes": {"user.info.response.signature.alg": "RS256"}})
    assert run_code_flow(company).status == 503
    wait_for("the problem", is_reported)
    cell.mainstay("sso", "set", "corp", "--client-secret-file", "-", stdin=secret)
    assert run_code_flow(company).status == 302
    wait_for("the end of the problem", lambda: not is_reported())
