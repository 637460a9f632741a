"""A request that each caller sends, and the facts that the original's rules need to decide it."""

import dataclasses
import json
import re

from cases import Case
from originals import Json, Version
from permissions.policy import Request

# The fixtures that belong to no project, or that all projects may use.
COMMON = re.compile(
    r"unique|image|(large_)?flavor|public|(plain|encrypted|described)_type|(shared|external)_\w+|free_address"
    r"|next_\w+|third_project|public_namespace|encryption|aggregate"
)


@dataclasses.dataclass
class Probe:
    line: str
    body: object = None
    # Rules for an attribute, a parameter or a field. They apply only to the probes that name them.
    rules: str = ""
    # Replaces the rules that document the request. `SERVICE/RULE` is another service's.
    base: str | None = None
    # The permission counts as granted only if the response's JSON matches this pattern.
    shows: str = ""
    # Attributes of the rules' target. `{caller_project}` and `{caller}` are the caller's project and user.
    target: Json = dataclasses.field(default_factory=dict)
    needs: str = ""
    # By default the newest one that has the route.
    version: Version | None = None
    # The cell lacks the feature, so that no caller may succeed.
    is_unsupported: bool = False
    # The status of the original's refusal within the project.
    refusal: int = 403
    # The status for a permitted caller, if it is an error.
    fails_with: int | None = None

    @property
    def request(self) -> Request:
        method, path = self.line.split("?")[0].split()
        action = next(iter(self.body)) if path.endswith("/action") and isinstance(self.body, dict) else None
        return Request(method, path, action)

    @property
    def names_owned_resource(self) -> bool:
        """Whether it concerns the fixtures' project. Otherwise it concerns the caller's."""
        return not all(COMMON.fullmatch(name) for name in re.findall(r"{(\w+)}", str(self)))

    def __str__(self) -> str:
        body = "" if self.body is None else json.dumps(self.body, default=repr)
        return " ".join(filter(None, [self.line, body, self.shows and f"shows {self.shows}"]))


def from_case(case: Case, version: Version, changes: dict[str, Json]) -> Probe:
    """The probe for a case of the suite `schemas`, with those `changes` whose patterns match it."""
    probe = Probe(case.line, case.body, needs=case.needs, version=version)
    matching = [change for pattern, change in changes.items() if re.search(pattern, str(probe))]
    return dataclasses.replace(probe, **{name: value for change in matching for name, value in change.items()})
