"""One step of a walk, and the choices that it makes."""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from lab import NETWORK, Json, Lab, RefusedError


@dataclass(frozen=True)
class Step:
    """It names no id, so it can be repeated in another cell, and without the steps before it."""

    move: str
    tenant: int
    seed: int
    # A kind of resource, or the name of a server.
    subject: str = ""


class Turn:
    def __init__(self, lab: Lab, step: Step) -> None:
        self.lab = lab
        self.subject = step.subject
        self.user = lab.tenants[step.tenant]
        self.other = lab.tenants[step.tenant - 1]
        self.random = Random(step.seed)
        # For the resource that the step creates.
        self.name = f"r{step.seed}"
        self.listed: list[Json] | None = None

    @property
    def resources(self) -> list[Json]:
        """The project's resources, as of the first call since `forget_resources`."""
        if self.listed is None:
            self.listed = self.lab.list_resources(self.user)
        return self.listed

    def forget_resources(self) -> None:
        self.listed = None

    def choose(self, candidates: Sequence[Json]) -> Json:
        if not candidates:
            raise RefusedError("no candidate")
        return self.random.choice(candidates)

    def flip(self) -> bool:
        return self.random.random() < 0.5

    def pick(self, kind: str) -> str:
        return str(self.choose([it["id"] for it in self.resources if it["kind"] == kind]))

    def maybe(self, attribute: str, kind: str) -> dict[str, str]:
        """Sometimes, an attribute that refers to a resource."""
        exists = any(it["kind"] == kind for it in self.resources)
        return {attribute: self.pick(kind)} if self.flip() and exists else {}

    def pick_network(self) -> str:
        subnet = self.maybe("id", "subnet").get("id")
        return str(self.user.call("GET", f"{NETWORK}/subnets/{subnet}")["network_id"]) if subnet else self.lab.shared
