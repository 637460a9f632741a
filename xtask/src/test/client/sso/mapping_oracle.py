"""Compares a cell's login reports with Keystone's own code: the rules that match, the user, its id, groups and roles.

It runs in Keystone's environment. The arguments are the cell's URL, its CA and the number of generated mappings.
Standard input has the token of an administrator who is an operator.
"""

import hashlib
import json
import logging
import re
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import flask
import keystone.conf
from keystone import exception
from keystone.auth.plugins import mapped
from keystone.federation import utils
from keystone.identity.id_generators import sha256

from mapping_cases import Case, Generator, Json, list_fixtures
from web import Response, request

MAPPING = "/identity/v3/OS-FEDERATION/mappings/oracle"
REMOTE_USER = "42@sso.test"
# The refusals of rules that Keystone stores, although they fail at login or need another Keystone's SAML.
EARLY_REFUSAL = re.compile(r"refers to no claim|need a domain|one placeholder|(_of|list)/\d+': it must be a string")


@dataclass
class Login:
    """All members are empty if it is refused."""

    user: str = ""
    user_id: str = ""
    # Each has a group, a role and a scope. Every group has a role on its domain.
    roles: set[tuple[str, str, str]] = field(default_factory=set)


class Oracle:
    """Creates the domains, groups and roles that Keystone's results name, and asks the cell for its own results."""

    def __init__(self, url: str, ca: Path, token: str) -> None:
        self.url = url
        self.ca = ca
        self.headers = {"X-Auth-Token": token, "X-Mainstay-Console": "1"}
        self.counts: Counter[str] = Counter()
        self.domains = {"default": "Default"}
        self.groups: dict[tuple[str, str], str] = {}
        self.roles = {it["name"]: it["id"] for it in self.call("GET", "/identity/v3/roles").json()["roles"]}
        self.local_users: list[str] = []
        self.home = self.ensure_domain({"name": "oracle"})
        self.app = flask.Flask(__name__)
        provider = "/identity/v3/OS-FEDERATION/identity_providers/oracle"
        self.call("PUT", MAPPING, {"mapping": Generator(0).draw_case().mapping}).json()
        self.call("PUT", provider, {"identity_provider": {"enabled": True, "domain_id": self.home}}).json()
        self.call("PUT", f"{provider}/protocols/openid", {"protocol": {"mapping_id": "oracle"}}).json()

    def call(self, method: str, path: str, body: object = None) -> Response:
        return request(method, self.url + path, self.ca, body=body, headers=self.headers)

    def create(self, kind: str, **members: str) -> str:
        return str(self.call("POST", f"/identity/v3/{kind}s", {kind: members}).json()[kind]["id"])

    def ensure_domain(self, reference: Json | None) -> str:
        # Keystone's schema 2.0 yields None, on which its login fails. Mainstay uses the provider's domain.
        if not reference:
            return self.home
        if reference.get("name", "").lower() == "default":
            return "default"
        domain: str = reference.get("id") or hashlib.sha256(reference["name"].encode()).hexdigest()[:32]
        if domain not in self.domains:
            self.domains[domain] = f"domain-{len(self.domains)}" if "id" in reference else reference["name"]
            self.create("domain", name=self.domains[domain], explicit_domain_id=domain)
        return domain

    def ensure_group(self, domain: str, name: str) -> str:
        if (domain, name) not in self.groups:
            group = self.groups[domain, name] = self.create("group", name=name, domain_id=domain)
            self.call("PUT", f"/identity/v3/domains/{domain}/groups/{group}/roles/{self.roles['reader']}").json()
        return self.groups[domain, name]

    def compare(self, case: Case) -> None:
        case = self.validate(case)
        for assertion in case.assertions:
            variables = {**assertion, "REMOTE_USER": REMOTE_USER}
            values = {name: value.split(";") for name, value in variables.items()}
            processor = create_processor(case)
            matched = [processor._verify_all_requirements(it["remote"], values) is not None for it in processor.rules]
            result = process(case, variables)
            expected = self.predict(result) if result else Login()
            claims = {name.removeprefix("OIDC-"): it if len(it) > 1 else it[0] for name, it in values.items()}
            test = {"name": "oracle", "claims": json.dumps({**claims, "sub": "42", "iss": "https://sso.test"})}
            report = self.call("POST", "/console/cell/sso/test", test).json()["report"]
            context = f"{case.name}: {case.mapping}\n{assertion}\nKeystone: {result}\n{expected}\nMainstay: {report}"
            assert [it["matched"] for it in report["rules"]] == matched, context
            roles = {(it["group"], it["role"], it["project"]) for it in report["roles"]}
            assert Login(report["user"], report["user_id"], roles) == expected, context
            assert not any("groups that do not exist" in it["cause"] for it in report["problems"]), context
            self.counts["equal logins" if expected.user else "equal refusals"] += 1
            while self.local_users:
                self.call("DELETE", f"/identity/v3/users/{self.local_users.pop()}").json()

    def validate(self, case: Case) -> Case:
        """Stores the mapping. Returns the case with real group ids, or without assertions if it is refused."""
        response = self.call("PATCH", MAPPING, {"mapping": case.mapping})
        try:
            utils.validate_mapping_structure(case.mapping)
        except exception.ValidationError:
            assert response.status == 400, f"{case}: {response.text}"
            self.counts["mappings invalid in both"] += 1
            return Case(case.name, case.mapping, [])
        if response.status == 400:
            assert EARLY_REFUSAL.search(response.text) and not case.name.startswith("seed"), f"{case}: {response.text}"
            self.counts["mappings refused earlier"] += 1
            return Case(case.name, case.mapping, [])
        self.counts["mappings valid in both"] += 1
        text = json.dumps([case.mapping, case.assertions])
        results = [process(case, {**it, "REMOTE_USER": REMOTE_USER}) for it in case.assertions]
        # The id of a group cannot be chosen.
        for group in {group for result in results for group in result.get("group_ids", [])}:
            text = re.sub(rf"""(?<=["';]){re.escape(group)}(?=["';])""", self.ensure_group(self.home, group), text)
        case = Case(case.name, *json.loads(text))
        self.call("PATCH", MAPPING, {"mapping": case.mapping}).json()
        return case

    def predict(self, result: Json) -> Login:
        """The login that follows from the result of Keystone's rule processor."""
        user = result["user"]
        has_domain = bool(user.get("domain"))
        domain = self.ensure_domain(user.pop("domain", None))
        if user["type"] == "local":
            # No local user has the id of a fixture. A name with its domain takes precedence.
            if ("id" in user and not has_domain) or "name" not in user:
                return Login()
            self.local_users.append(self.create("user", name=user["name"], domain_id=domain))
            return Login(user["name"], self.local_users[-1])
        with self.app.test_request_context(environ_base={"REMOTE_USER": REMOTE_USER}):
            mapped.validate_and_prepare_federated_user(result, domain, None)
        entity = {"domain_id": domain, "local_id": user["id"], "entity_type": "user"}
        login = Login(user["name"], sha256.Generator().generate_public_ID(entity))
        named = [self.ensure_group(self.ensure_domain(it["domain"]), it["name"]) for it in result["group_names"]]
        for (domain, name), group in self.groups.items():
            if group in named + result["group_ids"]:
                login.roles.add((name, "reader", f"domain {self.domains[domain]}"))
        for project in result["projects"]:
            domain = self.ensure_domain(project.get("domain"))
            for role in (it["name"] for it in project["roles"]):
                self.roles[role] = self.roles.get(role) or self.create("role", name=role)
                login.roles.add(("", role, f"{self.domains[domain]}/{project['name']}"))
        return login


def create_processor(case: Case) -> Any:
    return utils.create_attribute_mapping_rules_processor({"id": "oracle", **case.mapping})


def process(case: Case, variables: dict[str, str]) -> Json:
    """Keystone's result; empty if it refuses the login."""
    try:
        return dict(create_processor(case).process(variables))
    except exception.ValidationError:
        return {}


def main() -> None:
    logging.disable()
    keystone.conf.configure()
    oracle = Oracle(sys.argv[1], Path(sys.argv[2]), sys.stdin.read())
    seeds = range(int(sys.argv[3]))
    generated = [Generator(seed).draw_case() for seed in seeds]
    damaged = [Generator(seed).draw_damaged_case() for seed in seeds]
    counts: dict[str, Counter[str]] = {}
    for name, cases in {"fixtures": list(list_fixtures()), "generated": generated, "damaged": damaged}.items():
        oracle.counts = counts[name] = Counter()
        for case in cases:
            oracle.compare(case)
    print(json.dumps(counts))


if __name__ == "__main__":
    main()
