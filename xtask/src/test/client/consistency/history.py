"""The requests of all clients with their outcomes, on one monotonic clock."""

import json
from dataclasses import asdict, dataclass, field
from enum import StrEnum, auto
from pathlib import Path


class Action(StrEnum):
    # A register has a value and a version. A write names the version that it replaces.
    READ = auto()
    WRITE = auto()
    # A collection has resources with unique names.
    CREATE = auto()
    DELETE = auto()
    LIST = auto()
    # A right.
    GRANT = auto()
    REVOKE = auto()
    USE = auto()


class Outcome(StrEnum):
    OK = auto()
    # It has no effect, now or later.
    REFUSED = auto()
    # It may take effect at any time after its start.
    UNKNOWN = auto()
    # It followed the snapshot to which etcd was restored.
    REVERTED = auto()


@dataclass(frozen=True)
class Resource:
    name: str
    address: str = ""
    id: str = ""


@dataclass
class Operation:
    action: Action
    # The register, collection or right.
    key: str
    start: float
    end: float
    outcome: Outcome = Outcome.OK
    # A register's value, or a resource's name. Only the retry of a create repeats one.
    value: str = ""
    version: int = 0
    replaced_version: int = 0
    # The resources in the response.
    resources: list[Resource] = field(default_factory=list)
    # For reports only.
    summary: str = ""

    @property
    def is_ok(self) -> bool:
        return self.outcome is Outcome.OK

    @property
    def may_apply(self) -> bool:
        return self.outcome in (Outcome.OK, Outcome.UNKNOWN)


def classify(status: int, text: str) -> Outcome:
    """The outcome that a response promises. A request that has committed never answers "try again"."""
    if 200 <= status < 300:
        return Outcome.OK
    if 400 <= status < 500 or (status == 503 and "try again" in text.lower()):
        return Outcome.REFUSED
    return Outcome.UNKNOWN


def save(history: list[Operation], path: Path) -> None:
    path.write_text("".join(json.dumps(asdict(operation)) + "\n" for operation in history))
