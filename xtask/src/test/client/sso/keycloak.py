"""Keycloak, and a realm of it for each part."""

import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from processes import serve, wait_for
from web import Certificates, request

# Another site than the cell's 127.0.0.1, so that browsers apply their SameSite rules.
HOST = "127.0.0.2"
URL = f"https://{HOST}:8443"
PASSWORD = "Correct-horse-7"
# The cell's confidential client, and the public one of command lines.
CLIENT = "mainstay"
CLIENT_SECRET = "client-secret-of-the-cell"
PUBLIC_CLIENT = "mainstay-cli"


@contextmanager
def start(distribution: Path, certificates: Certificates, log: Path) -> Iterator[None]:
    options = ["--db=dev-mem", "--http-enabled=false", f"--http-host={HOST}", f"--hostname={URL}"]
    options += [
        f"--https-certificate-file={certificates.certificate}",
        f"--https-certificate-key-file={certificates.key}",
    ]
    variables = {
        "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
        "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD,
        # The optimising compiler costs more than it gains in a short run.
        "JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1 -Xmx1g",
    }
    with serve(log, distribution / "bin/kc.sh", "start-dev", *options, env=variables):
        wait_for("Keycloak", lambda: request("GET", f"{URL}/realms/master", certificates.ca).status == 200, 600)
        yield


def describe_client(name: str, redirect_uris: Sequence[str]) -> dict[str, object]:
    """A client with the two mappers that the manual asks for."""
    tokens = {"access.token.claim": "true", "id.token.claim": "true"}
    mappers = {
        "oidc-group-membership-mapper": {**tokens, "claim.name": "groups", "full.path": "false"},
        "oidc-audience-mapper": {**tokens, "included.client.audience": CLIENT},
    }
    return {
        "clientId": name,
        "redirectUris": redirect_uris,
        "directAccessGrantsEnabled": True,
        "attributes": {"oauth2.device.authorization.grant.enabled": "true"},
        "protocolMappers": [
            {"name": kind, "protocol": "openid-connect", "protocolMapper": kind, "config": config}
            for kind, config in mappers.items()
        ],
    }


def describe_user(name: str, groups: Sequence[str]) -> dict[str, object]:
    return {
        "username": name,
        "enabled": True,
        "email": f"{name}@example.test",
        "emailVerified": True,
        "firstName": name,
        "lastName": "Example",
        "groups": groups,
        "credentials": [{"type": "password", "value": PASSWORD}],
    }


class Realm:
    """A new realm with both clients. `users` has the groups of each user."""

    def __init__(self, ca: Path, users: Mapping[str, Sequence[str]], redirect_uris: Sequence[str]) -> None:
        self.ca = ca
        self.name = f"company-{secrets.token_hex(3)}"
        self.issuer = f"{URL}/realms/{self.name}"
        self.discovery_url = f"{self.issuer}/.well-known/openid-configuration"
        realm = {
            "realm": self.name,
            "enabled": True,
            "groups": [{"name": group} for group in {group for groups in users.values() for group in groups}],
            "users": [describe_user(name, groups) for name, groups in users.items()],
            "clients": [
                {**describe_client(CLIENT, redirect_uris), "secret": CLIENT_SECRET, "serviceAccountsEnabled": True},
                {**describe_client(PUBLIC_CLIENT, ["http://127.0.0.1/*"]), "publicClient": True},
            ],
        }
        request("POST", f"{URL}/admin/realms", ca, body=realm, headers=self.authorize_admin()).json()

    def authorize_admin(self) -> dict[str, str]:
        form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
        tokens = request("POST", f"{URL}/realms/master/protocol/openid-connect/token", self.ca, form=form).json()
        return {"Authorization": f"Bearer {tokens['access_token']}"}

    def administer(self, method: str, path: str, body: object = None) -> Any:
        """Calls the admin API below this realm."""
        url = f"{URL}/admin/realms/{self.name}{path}"
        return request(method, url, self.ca, body=body, headers=self.authorize_admin()).json()

    def fetch_tokens(self, user: str, client: str = PUBLIC_CLIENT) -> Any:
        """The response to a password grant."""
        form = {"grant_type": "password", "scope": "openid", "username": user, "password": PASSWORD}
        form |= {"client_id": client, "client_secret": CLIENT_SECRET}
        return request("POST", f"{self.issuer}/protocol/openid-connect/token", self.ca, form=form).json()
