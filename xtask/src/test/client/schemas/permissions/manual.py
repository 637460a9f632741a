"""The deliberate differences, as the manual lists them."""

import dataclasses
import fnmatch
import pathlib
import re

PAGE = pathlib.Path(__file__).resolve().parents[6] / "docs/reference/permissions.md"
HEADINGS = {"compute": "Compute", "network": "Network", "volume": "Block storage", "image": "Image"}


@dataclasses.dataclass(frozen=True, order=True)
class Difference:
    rule: str
    caller: str
    # The cell's decision: "allowed" or "refused".
    decision: str

    def covers(self, rule: str, caller: str, decision: str) -> bool:
        return fnmatch.fnmatchcase(rule, self.rule) and (caller, decision) == (self.caller, self.decision)


def read_differences(service: str) -> set[Difference]:
    section = PAGE.read_text().split(f"\n### {HEADINGS[service]}\n")[1].split("\n#")[0]
    rows = [line.split(" | ") for line in section.splitlines() if line.startswith("| `")]
    return {
        Difference(rule, caller, decision)
        for rules, callers, decision, _reason in rows
        for rule in re.findall("`(.*?)`", rules)
        for caller in callers.split(", ")
    }
