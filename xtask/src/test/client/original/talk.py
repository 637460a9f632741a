"""Random placement requests over a few providers, consumers and names, so that most requests depend on
earlier ones. A seed determines the sequence."""

import copy
import random
import urllib.parse
import uuid
from collections.abc import Iterator
from typing import Any

# Method, path, microversion and body.
Request = tuple[str, str, str, object]

VERSIONS = 40
KINDS = {
    "provider": 2,
    "rename": 1,
    "remove": 1,
    "listed": 2,
    "inventories": 3,
    "inventory": 3,
    "provider_traits": 2,
    "aggregates": 2,
    "allocate": 4,
    "allocate_many": 1,
    "release": 1,
    "candidates": 5,
    "usages": 1,
    "look": 3,
    "name": 2,
    "names": 1,
    "reshape": 1,
    "nonsense": 1,
}


class Talk:
    def __init__(self, seed: int) -> None:
        self.dice = random.Random(seed)
        self.seed = seed
        self.providers = [self.id() for _ in range(9)]
        self.consumers = [self.id() for _ in range(6)]
        self.projects, self.users = [self.id(), self.id()], [self.id(), self.id()]
        self.groups = [self.id() for _ in range(4)]
        self.classes = ["VCPU", "MEMORY_MB", "DISK_GB", f"CUSTOM_A{seed}", f"CUSTOM_B{seed}"]
        self.traits = [
            "HW_CPU_X86_AVX",
            "HW_CPU_X86_SSE",
            "MISC_SHARES_VIA_AGGREGATE",
            f"CUSTOM_T{seed}",
            f"CUSTOM_U{seed}",
        ]
        # The state that a client would have seen by now: generations, and each provider's classes.
        self.seen: dict[str, int] = {}
        self.claimed: dict[str, int] = {}
        self.stock: dict[str, list[str]] = {}

    def requests(self, count: int) -> Iterator[Request]:
        """Yields method, path, microversion and body, starting with the setup requests."""
        for name in self.classes[3:]:
            yield "PUT", f"/resource_classes/{name}", "1.39", None
        for name in self.traits[3:]:
            yield "PUT", f"/traits/{name}", "1.39", None
        for at in range(7):
            body = self.named(at)
            if at and self.often(0.6):
                body["parent_provider_uuid"] = self.dice.choice(self.providers[:at])
            yield "POST", "/resource_providers", "1.39", body
        for provider in self.providers[:7]:
            for kind in (self.inventories, self.provider_traits, self.aggregates):
                yield kind(provider, "1.39", careful=True)
        kinds, weights = list(KINDS), list(KINDS.values())
        for _ in range(count):
            method, path, version, body = getattr(self, self.dice.choices(kinds, weights)[0])()
            yield method, path, version, self.spoiled(body)

    # --- words

    def id(self) -> str:
        return str(uuid.UUID(int=self.dice.getrandbits(128), version=4))

    def often(self, share: float) -> bool:
        return self.dice.random() < share

    def version(self) -> str:
        if self.often(0.02):
            return self.dice.choice(["1.40", "2.0", "foo", "1", "latest", "0.9"])
        return "1.39" if self.often(0.5) else f"1.{self.dice.randrange(VERSIONS)}"

    def a_class(self, careful: bool = False) -> str:
        return self.dice.choice(
            self.classes if careful or self.often(0.96) else ["BOGUS", "CUSTOM_NOT", "vcpu", "PCPU"]
        )

    def a_trait(self, careful: bool = False) -> str:
        return self.dice.choice(
            self.traits if careful or self.often(0.96) else ["BOGUS", "CUSTOM_NOT", "custom_x", "STORAGE_DISK_SSD"]
        )

    def generation(self, provider: str) -> int | str | None:
        known = self.seen.get(provider, 0)
        return known if self.often(0.95) else self.dice.choice([known + 1, -1, None, "x"])

    def amount(self) -> int:
        return self.dice.choice([1, 1, 2, 3, 4, 5, 8, 16, 100])

    def named(self, at: int) -> dict[str, Any]:
        return {"name": f"rp-{self.seed}-{at}", "uuid": self.providers[at]}

    def spoiled(self, body: Any) -> object:
        """A body with something wrong in it, sometimes."""
        if body is None or not self.often(0.08):
            return body
        body, spots = copy.deepcopy(body), []

        def walk(value: Any) -> None:
            for at in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
                spots.append((value, at))
                walk(value[at])

        walk(body)
        spots = [spot for spot in spots if spot[1] != "uuid"]
        if not spots:
            return self.dice.choice([[], "x", 1])
        value, at = self.dice.choice(spots)
        odd: object = self.dice.choice([0, -1, 2**31 - 1, 2**31, 1.5, "3", None, True, 10**20, [], {}])
        if self.often(0.5):
            value[at] = odd
        elif self.often(0.6):
            del value[at]
        elif isinstance(value, dict):
            value["extra"] = odd
        else:
            value.append(copy.deepcopy(value[at]))
        return body

    # --- providers

    def provider(self) -> Request:
        body = self.named(self.dice.randrange(9))
        if self.often(0.4):
            body["parent_provider_uuid"] = self.dice.choice(self.providers + [None])
        return "POST", "/resource_providers", self.version(), body

    def rename(self) -> Request:
        at = self.dice.randrange(9)
        body = {"name": self.named(at if self.often(0.9) else self.dice.randrange(9))["name"]}
        if self.often(0.6):
            body["parent_provider_uuid"] = self.dice.choice(self.providers + [None])
        return "PUT", f"/resource_providers/{self.providers[at]}", self.version(), body

    def remove(self) -> Request:
        return "DELETE", f"/resource_providers/{self.dice.choice(self.providers)}", self.version(), None

    def inventories(self, provider: str | None = None, version: str | None = None, careful: bool = False) -> Request:
        provider = provider or self.dice.choice(self.providers)
        stock = {self.a_class(careful): self.stocked() for _ in range(3 if careful else self.dice.randint(0, 4))}
        body = {
            "resource_provider_generation": self.seen.get(provider, 0) if careful else self.generation(provider),
            "inventories": stock,
        }
        return "PUT", f"/resource_providers/{provider}/inventories", version or self.version(), body

    def inventory(self) -> Request:
        provider, name = self.dice.choice(self.providers), self.a_class()
        path = f"/resource_providers/{provider}/inventories"
        if self.often(0.25):
            return "DELETE", path + self.dice.choice(["", f"/{name}"]), self.version(), None
        if self.often(0.4):
            return "POST", path, self.version(), {**self.stocked(), "resource_class": name}
        body = {**self.stocked(), "resource_provider_generation": self.generation(provider)}
        return "PUT", f"{path}/{name}", self.version(), body

    def stocked(self) -> dict[str, float]:
        stock: dict[str, float] = {"total": self.dice.choice([4, 8, 16, 64, 1000])}
        choices: dict[str, list[float]] = {
            "reserved": [0, 1, 2, stock["total"], stock["total"] + 1],
            "min_unit": [1, 2],
            "max_unit": [4, 8, 100],
            "step_size": [1, 2, 3],
            "allocation_ratio": [0.5, 1.0, 1.5, 16, 0],
        }
        stock.update({name: self.dice.choice(values) for name, values in choices.items() if self.often(0.2)})
        return stock

    def provider_traits(
        self, provider: str | None = None, version: str | None = None, careful: bool = False
    ) -> Request:
        provider = provider or self.dice.choice(self.providers)
        path, version = f"/resource_providers/{provider}/traits", version or self.version()
        if not careful and self.often(0.15):
            return "DELETE", path, version, None
        traits = [self.a_trait(careful) for _ in range(self.dice.randint(0, 3))]
        body = {
            "resource_provider_generation": self.generation(provider),
            "traits": sorted(set(traits)) if careful else traits,
        }
        return "PUT", path, version, body

    def aggregates(self, provider: str | None = None, version: str | None = None, careful: bool = False) -> Request:
        provider, version = provider or self.dice.choice(self.providers), version or self.version()
        body: object = self.dice.sample(self.groups, self.dice.randint(0, 1 if careful else 2))
        if version not in [f"1.{minor}" for minor in range(19)]:
            body = {"resource_provider_generation": self.generation(provider), "aggregates": body}
        return "PUT", f"/resource_providers/{provider}/aggregates", version, body

    # --- consumers

    def claim(self, consumer: str, version: str | None = None) -> tuple[str, dict[str, Any]]:
        """A version, and the body of a claim in it."""
        version, takes = version or self.version(), {}
        minor = int(version[2:]) if version[:2] == "1." else VERSIONS
        for _ in range(self.dice.choice([0, 1, 1, 1, 1, 2])):
            stocked = [provider for provider in self.providers if self.stock.get(provider)]
            if stocked and self.often(0.9):
                provider = self.dice.choice(stocked)
                takes[provider] = {
                    "resources": {self.dice.choice(self.stock[provider]): self.dice.choice([1, 1, 2, 3, 4])}
                }
            else:
                takes[self.dice.choice(self.providers)] = {"resources": {self.a_class(): self.amount()}}
        body: dict[str, Any]
        if minor < 12:
            body = {
                "allocations": [{"resource_provider": {"uuid": provider}, **take} for provider, take in takes.items()]
            }
        else:
            body = {"allocations": takes}
        if minor >= 8:
            body.update(project_id=self.dice.choice(self.projects), user_id=self.dice.choice(self.users))
        if minor >= 28:
            body["consumer_generation"] = (
                self.claimed.get(consumer) if self.often(0.95) else self.dice.choice([None, 0, 7])
            )
        if minor >= 34 and self.often(0.3):
            body["mappings"] = {"": list(takes)} if takes else {}
        if minor >= 38:
            body["consumer_type"] = self.dice.choice(["INSTANCE", "MIGRATION", "unknown", "TEST"])
        return version, body

    def allocate(self) -> Request:
        consumer = self.dice.choice(self.consumers)
        version, body = self.claim(consumer)
        return "PUT", f"/allocations/{consumer}", version, body

    def allocate_many(self) -> Request:
        claims = {
            consumer: self.claim(consumer) for consumer in self.dice.sample(self.consumers, self.dice.randint(1, 2))
        }
        version = next(iter(claims.values()))[0]
        return "POST", "/allocations", version, {consumer: body for consumer, (_, body) in claims.items()}

    def release(self) -> Request:
        return "DELETE", f"/allocations/{self.dice.choice(self.consumers)}", self.version(), None

    def reshape(self) -> Request:
        stock = {}
        for provider in self.dice.sample(self.providers, 2):
            body = {self.a_class(careful=True): self.stocked() for _ in range(2)}
            stock[provider] = {"resource_provider_generation": self.generation(provider), "inventories": body}
        claims = {
            consumer: self.claim(consumer, "1.39")[1]
            for consumer in self.dice.sample(self.consumers, self.dice.randint(0, 2))
        }
        return "POST", "/reshaper", "1.39", {"inventories": stock, "allocations": claims}

    # --- questions

    def look(self) -> Request:
        provider, consumer = self.dice.choice(self.providers), self.dice.choice(self.consumers)
        parts = [
            "",
            "/inventories",
            f"/inventories/{self.a_class()}",
            "/traits",
            "/aggregates",
            "/usages",
            "/allocations",
        ]
        path = (
            f"/allocations/{consumer}"
            if self.often(0.2)
            else f"/resource_providers/{provider}{self.dice.choice(parts)}"
        )
        return "GET", path, self.version(), None

    def usages(self) -> Request:
        asked = [("project_id", self.dice.choice(self.projects))]
        if self.often(0.5):
            asked.append(("user_id", self.dice.choice(self.users)))
        if self.often(0.4):
            asked.append(("consumer_type", self.dice.choice(["INSTANCE", "all", "unknown", "TEST", "bad type"])))
        return "GET", question("/usages", asked), self.version(), None

    def resources(self, careful: bool) -> str:
        return ",".join(f"{self.a_class(careful)}:{self.amount()}" for _ in range(self.dice.randint(1, 2)))

    def member_of(self) -> str:
        how = self.dice.choice(["", "", "in:", "!", "!in:"])
        return how + ",".join(self.dice.sample(self.groups, 2 if "in:" in how else 1))

    def required(self, careful: bool) -> str:
        if self.often(0.2):
            return "in:" + ",".join(self.a_trait(careful) for _ in range(2))
        return ",".join(self.dice.choice(["", "", "!"]) + self.a_trait(careful) for _ in range(self.dice.randint(1, 2)))

    def listed(self) -> Request:
        asked = [
            ("name", self.named(self.dice.randrange(9))["name"]),
            ("uuid", self.dice.choice(self.providers)),
            ("member_of", self.member_of()),
            ("member_of", self.member_of()),
            ("resources", self.resources(careful=False)),
            ("in_tree", self.dice.choice(self.providers)),
            ("required", self.required(careful=False)),
            ("limit", "1"),
        ]
        asked = [
            one
            for one, share in zip(asked, [0.2, 0.1, 0.3, 0.1, 0.4, 0.2, 0.3, 0.02], strict=True)
            if self.often(share)
        ]
        return "GET", question("/resource_providers", asked), self.version(), None

    def candidates(self) -> Request:
        groups = self.dice.choice([[""], [""], ["", "1"], ["1"], ["1", "2"], ["", "1", "2"], ["", "_A", "_B"]])
        # The original looks at names in a later group only if an earlier one has found something.
        careful, asked = len(groups) > 1, []
        for group in groups:
            parts = {
                "resources": (self.resources(careful), 0.95),
                "required": (self.required(careful), 0.25),
                "member_of": (self.member_of(), 0.15),
                "in_tree": (self.dice.choice(self.providers), 0.1),
            }
            asked += [(name + group, value) for name, (value, share) in parts.items() if self.often(share)]
        if len(groups) > 1 and self.often(0.85):
            asked.append(("group_policy", self.dice.choice(["none", "isolate"])))
        if self.often(0.1):
            asked.append(("root_required", self.required(careful=True)))
        if self.often(0.1):
            asked.append(("same_subtree", ",".join(group for group in groups if group)))
        if self.often(0.03):
            asked.append((self.dice.choice(["limit", "bogus", "requiredX"]), self.dice.choice(["0", "-1", "x", ""])))
        return "GET", question("/allocation_candidates", asked), self.version(), None

    # --- valid and invalid names

    def name(self) -> Request:
        kind, name = self.dice.choice([("traits", self.a_trait()), ("resource_classes", self.a_class())])
        version = f"1.{self.dice.randrange(7, VERSIONS)}"
        return self.dice.choice(["PUT", "PUT", "GET", "DELETE"]), f"/{kind}/{name}", version, None

    def names(self) -> Request:
        asked = [
            ("name", self.dice.choice(["startswith:CUSTOM_", "in:" + ",".join(self.traits), "bogus:x", "in:", "x"]))
        ]
        if self.often(0.4):
            asked.append(("associated", self.dice.choice(["true", "false", "TRUE", "x"])))
        return "GET", self.dice.choice(["/resource_classes", question("/traits", asked)]), self.version(), None

    def nonsense(self) -> Request:
        provider = f"/resource_providers/{self.dice.choice(self.providers)}"
        paths = [
            f"{provider}/inventories/VCPU",
            "/traits",
            "/usages",
            "/",
            "",
            "/nothing",
            "/allocations",
            "/reshaper",
            "/resource_providers/none",
            "/resource_providers/none/traits",
            "/allocations/x",
        ]
        return (
            self.dice.choice(["PATCH", "POST", "PUT", "DELETE", "GET"]),
            self.dice.choice(paths),
            self.version(),
            None,
        )


def question(path: str, asked: list[tuple[str, str]]) -> str:
    words = "&".join(f"{name}={urllib.parse.quote(value, safe=':,!')}" for name, value in asked)
    return f"{path}?{words}" if words else path
