"""Whole federated logins at a real Keystone on MariaDB and at a cell: who is admitted, as which user, with which roles."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import mariadb
from cell_lab import token_of
from federation import send_bearer
from issuer import ISSUER, Platform
from lab import Lab
from processes import find_free_port, run, serve, wait_for_port
from session import Session
from web import Response, request

Json = Mapping[str, object]
DOMAIN = "c0" * 16
PROVIDER = "identity/OS-FEDERATION/identity_providers/corp"
MAPPING = "identity/OS-FEDERATION/mappings/compared"
CORP = {"name": "corp"}
SETTINGS = """[database]
connection = {database}
[auth]
methods = password,token,openid
[fernet_tokens]
key_repository = {keys}
[fernet_receipts]
key_repository = {keys}
"""
# They are `{0}`, `{1}` and `{2}` in each rule.
REMOTE = [{"type": "OIDC-sub"}, {"type": "OIDC-name"}, {"type": "OIDC-groups"}]
PERSON = {"user": {"id": "{0}", "name": "{1}"}}
LOCAL = {"type": "local", "name": "{1}", "domain": CORP}


def describe_project(name: str, role: str) -> Json:
    return {"projects": [{"name": name, "roles": [{"name": role}]}]}


# The local parts of a rule, and the logins under it in their order, each as `SUBJECT NAME GROUPS`.
CASES: list[tuple[list[Json], list[str]]] = [
    (
        [PERSON, {"groups": "{2}", "domain": CORP}],
        [
            "1 ann Staff",
            "1 ann staff;AUDITORS",
            "1 ann auditors;unknown",
            "1 Ann staff",
            "1 anne staff",
            "2 bob unknown",
        ],
    ),
    ([PERSON, {"groups": "{2}", "domain": {"name": "CORP"}}], ["3 cid staff"]),
    ([PERSON, {"group": {"name": "{1}-own", "domain": CORP}}], ["4 Dee@example.test x", "5 eve@example.test x"]),
    (
        [{"user": {"name": "{1}"}}, {"group": {"name": "Staff", "domain": CORP}}],
        ["6 fay@example.test x", "6 Fay@example.test x"],
    ),
    # Atmosphere's rule.
    ([{"user": {**LOCAL, "id": "{0}"}}], ["7 Kim.Lee x", "7 kim.lee x", "8 nobody x", "9 retired x"]),
    ([{"user": LOCAL}, {"groups": "{2}", "domain": CORP}], ["7 KIM.LEE auditors"]),
    ([{"user": {**LOCAL, "domain": {"id": DOMAIN}}}], ["7 Kim.Lee x"]),
    ([{"user": {**LOCAL, "domain": {"name": "elsewhere"}}}], ["7 Kim.Lee x"]),
    ([PERSON, describe_project("home-{1}", "member")], ["10 gus x", "10 gus x"]),
    ([PERSON, describe_project("shop", "reader")], ["11 hal x"]),
    ([PERSON, describe_project("Shop", "unknown")], ["12 ida x"]),
]


@dataclass
class Cloud:
    admin: Session
    send_claims: Callable[[Mapping[str, str]], Response]

    def fill(self) -> None:
        admin = self.admin
        admin.create("identity/domains", name="corp", explicit_domain_id=DOMAIN)
        shop = admin.create("identity/projects", name="Shop", domain_id=DOMAIN)
        books = admin.create("identity/projects", name="books", domain_id=DOMAIN)
        roles = {role["name"]: role["id"] for role in admin.get("identity/roles")}
        grants = [("group", "Staff", shop, "member"), ("group", "auditors", books, "reader")]
        grants += [("group", "dee@example.test-own", books, "member"), ("user", "Kim.Lee", shop, "member")]
        for kind, name, project, role in grants:
            actor = admin.create(f"identity/{kind}s", name=name, domain_id=DOMAIN)
            admin.call("PUT", f"identity/projects/{project}/{kind}s/{actor}/roles/{roles[role]}")
        admin.create("identity/users", name="retired", domain_id=DOMAIN, enabled=False)
        admin.call("PUT", MAPPING, {"mapping": {"rules": [{"remote": REMOTE, "local": [PERSON]}]}})
        admin.call("PUT", PROVIDER, {"identity_provider": {"enabled": True, "domain_id": DOMAIN}})

    def log_in(self, line: str) -> object:
        """The user, and its roles on each project. `None` if it is refused."""
        login = self.send_claims(dict(zip(("sub", "name", "groups"), line.split(), strict=True)))
        if login.status != 201:
            return None
        url = self.admin.urls["identity"]
        token = token_of(login)
        roles = {}
        for project in request("GET", f"{url}/auth/projects", self.admin.ca, headers={"X-Auth-Token": token}).json()[
            "projects"
        ]:
            auth = {
                "identity": {"methods": ["token"], "token": {"id": token}},
                "scope": {"project": {"id": project["id"]}},
            }
            scoped = request("POST", f"{url}/auth/tokens", self.admin.ca, body={"auth": auth}).json()["token"]
            roles[project["name"]] = sorted(role["name"] for role in scoped["roles"])
        user = login.json()["token"]["user"]
        # Only the ids of federated users are derived. The others are random.
        return (user["id"] if len(user["id"]) == 64 else user["name"], roles)


def start_keystone(lab: Lab) -> Cloud:
    programs = lab.tools / "keystone-tempest/bin"
    database = lab.cleanup.enter_context(mariadb.start("keystone", lab.dir))
    (lab.dir / "keystone.conf").write_text(SETTINGS.format(database=database, keys=lab.dir / "keys"))
    owner = "--keystone-user root --keystone-group root"
    for command in ("db_sync", f"fernet_setup {owner}", "bootstrap --bootstrap-password admin"):
        run(programs / "keystone-manage", "--config-file", lab.dir / "keystone.conf", *command.split())
    port = find_free_port()
    server = [programs / "python", Path(__file__).parents[1] / "serve_keystone.py"]
    lab.cleanup.enter_context(
        serve(lab.dir / "keystone.log", *server, str(port), env={"OS_KEYSTONE_CONFIG_DIR": str(lab.dir)})
    )
    wait_for_port(port)
    url = f"http://127.0.0.1:{port}/v3"
    openrc = dict.fromkeys(("OS_USERNAME", "OS_PASSWORD", "OS_PROJECT_NAME"), "admin")
    openrc |= dict.fromkeys(("OS_USER_DOMAIN_NAME", "OS_PROJECT_DOMAIN_NAME"), "Default")

    def send_claims(claims: Mapping[str, str]) -> Response:
        headers = {"X-Assertion": json.dumps({f"OIDC-{name}": value for name, value in claims.items()})}
        return request(
            "POST", f"{url}/{PROVIDER.removeprefix('identity/')}/protocols/openid/auth", Path(), headers=headers
        )

    cloud = Cloud(Session(openrc | {"OS_AUTH_URL": url, "OS_CACERT": ""}), send_claims)
    cloud.fill()
    cloud.admin.call("PUT", f"{PROVIDER}/protocols/openid", {"protocol": {"mapping_id": "compared"}})
    return cloud


def start_cell(lab: Lab) -> Cloud:
    platform = Platform(lab)
    cell = platform.start_cell(lab)

    def send_claims(claims: Mapping[str, str]) -> Response:
        particular = {**claims, "groups": claims["groups"].split(";"), "aud": "cloud", "repository": "acme/app"}
        return send_bearer(cell, platform.sign(particular))

    cloud = Cloud(Session(cell.read_openrc()), send_claims)
    cloud.fill()
    options = [
        "--issuer",
        ISSUER,
        "--audience",
        "cloud",
        "--require",
        "repository=acme/app",
        "--grant",
        "member@builds",
    ]
    cell.mainstay("sso", "add", "corp", *options, "--ca-file", platform.certificate)
    cloud.admin.call("PATCH", f"{PROVIDER}/protocols/openid", {"protocol": {"mapping_id": "compared"}})
    return cloud


def check(lab: Lab) -> None:
    clouds = [start_keystone(lab), start_cell(lab)]
    differences = []
    for local, logins in CASES:
        for cloud in clouds:
            cloud.admin.call("PATCH", MAPPING, {"mapping": {"rules": [{"remote": REMOTE, "local": local}]}})
        for line in logins:
            expected, found = (cloud.log_in(line) for cloud in clouds)
            print(f"{line}: {expected}")
            if found != expected:
                differences.append(f"{local}, {line}: Keystone has {expected}, and the cell {found}")
    assert not differences, "\n".join(differences)
