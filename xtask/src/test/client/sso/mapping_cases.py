"""Mappings with claims: Keystone's fixtures, and generated ones."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random
from runpy import run_path
from typing import Any

import keystone

Json = dict[str, Any]

VALUES = ["dev", "ops", "dev-ops", "Dev", "admin", "é a", "12", "a&b", "x,y", "{0}", "o'x"]
PATTERN_PARTS = r"dev ops ^ $ \Z . .* \w+ \d{2} \w{,3} [a-e] [^]d] [a&&b] [+--] (dev|12) \b \s \é \{0} o{ |"
DOMAINS = [{"id": "one"}, {"name": "two"}, {"id": "three", "name": "two"}, {"name": "{0}"}]
JUNK: list[object] = [None, 1, True, "text", [], {}, [{}], {"name": "x"}]


@dataclass
class Case:
    name: str
    mapping: Json
    # Environment variables, as Apache passes them to Keystone.
    assertions: list[dict[str, str]]


def list_fixtures() -> Iterator[Case]:
    """Each mapping with all assertions that have one of its claims."""
    # An import would load all dependencies of Keystone's tests.
    module = run_path(str(Path(keystone.__file__).parent / "tests/unit/mapping_fixtures.py"))
    fixtures = {name: it for name, it in module.items() if name.isupper() and isinstance(it, dict)}
    assertions = [
        {variable: value for variable, value in it.items() if isinstance(value, str)}
        for it in fixtures.values()
        if "rules" not in it
    ]
    for name, mapping in fixtures.items():
        if "rules" in mapping:
            relevant = [it for it in assertions if any(f'"{variable}"' in json.dumps(mapping) for variable in it)]
            yield Case(name, {"schema_version": "1.0", **mapping}, relevant)


class Generator:
    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = Random(seed)
        self.version = self.random.randint(1, 3)

    def draw_case(self) -> Case:
        rules = [self.draw_rule() for _ in range(self.random.randint(1, 3))]
        mapping = {"rules": rules, "schema_version": f"{self.version}.0"}
        return Case(f"seed {self.seed}", mapping, [self.draw_assertion() for _ in range(5)])

    def draw_damaged_case(self) -> Case:
        """A mapping in which one member is removed, replaced or added."""
        mapping = json.loads(json.dumps(self.draw_case().mapping))
        target = self.random.choice(list(walk_objects(mapping["rules"])))
        member = self.random.choice([*target, *target, "regex", "domain", "id", "whitelist", "projects_json"])
        if target.pop(member, None) is None or self.random.random() < 0.5:
            target[member] = self.random.choice(JUNK)
        return Case(f"damaged seed {self.seed}", mapping, [])

    def draw_assertion(self) -> dict[str, str]:
        project = {"name": self.random.choice(VALUES), "roles": [{"name": "reader"}]}
        assertion = {
            "OIDC-user": self.random.choice(["ann", "bo@a.test", "c/é d"]),
            "OIDC-groups": ";".join(self.random.sample(VALUES, self.random.randint(1, 5))),
            "team": self.random.choice(VALUES),
            "projects": json.dumps([project]),
        }
        return {variable: value for variable, value in assertion.items() if self.random.random() < 0.95}

    def draw_condition(self, claim: str, keywords: list[str]) -> Json:
        keyword = self.random.choice(keywords)
        if self.random.random() < 0.5:
            return {"type": claim, keyword: self.random.sample(VALUES, self.random.randint(0, 5))}
        pattern = self.random.choice(["", "^", "(?i)"]) + "".join(self.random.sample(PATTERN_PARTS.split(), 2))
        return {"type": claim, keyword: [pattern], "regex": True}

    def draw_rule(self) -> Json:
        groups = self.draw_condition("OIDC-groups", ["whitelist", "blacklist"])
        remote = [{"type": "OIDC-user"}, groups, {"type": "team"}, {"type": "projects"}]
        for claim in self.random.sample(["OIDC-groups", "team"], self.random.randint(0, 2)):
            remote.insert(self.random.randint(0, 4), self.draw_condition(claim, ["any_one_of", "not_any_of"]))
        return {"remote": remote, "local": [self.draw_local() for _ in range(self.random.randint(0, 3))]}

    def draw_local(self) -> Json:
        choose = self.random.choice
        user = {
            "id": choose(["{0}", "{2}|{0}"]),
            "name": choose(["{}", "{2[0]}{0}", "{{{0}}}"]),
            "domain": choose(DOMAINS),
        }
        project: Json = {"name": choose(["p", "p-{2}"]), "roles": [{"name": choose(["member", "reader"])}]}
        if self.version >= 2:
            project |= self.draw_subset({"domain": choose(DOMAINS)})
        group: list[Json] = [{"id": "g1"}, {"name": "g-{2}", "domain": choose(DOMAINS)}]
        local = self.draw_subset(
            {
                "user": self.draw_subset(user),
                "group": choose(group),
                "groups": choose(["{1}", "{1}", "{2}", "['a', \"{0}\"]"]),
                "group_ids": choose(["g2", "['g1', 'g3']"]),
                "projects": [project],
            }
        )
        if self.version >= 3:
            local |= self.draw_subset({"projects_json": "{3}"})
        return local | ({"domain": choose(DOMAINS)} if "groups" in local else {})

    def draw_subset(self, members: Json) -> Json:
        return {name: value for name, value in members.items() if self.random.random() < 0.5}


def walk_objects(value: object) -> Iterator[Json]:
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from walk_objects(item)
