"""Sends the same requests to a cell's network API and to Neutron itself, and compares the responses.

    network.py BINARY HOME [PATTERN]

The cell in HOME needs the physical network `schemas`, and is unusable for anything else. PATTERN selects cases by their
last request.
"""

import collections
import dataclasses
import json
import pathlib
import re
import sys
import urllib.parse
from collections.abc import Iterator
from typing import Any, Protocol

import network_cases
from cloud import Cloud
from network_cases import Case
from network_differences import NETWORK
from network_resources import COLLECTIONS, PERMANENT, UNKNOWN, Step
from neutron_server import Neutron
from originals import Json

REFERENCE = pathlib.Path(__file__).parents[5] / "docs/reference/network-extensions.md"
# Values that each server chooses for itself.
CHOSEN = {
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}": "ID",
    r"fa:16:3e(:[0-9a-f]{2}){3}": "MAC",
    r"(10.0.0|192.0.2).2[0-4]\d": "ADDRESS",
    r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ": "TIME",
}
# Neutron reports an error under either name of this attribute.
OWNER = ("tenant_id", "project_id")
# Attributes that depend on agents, on the configuration or on the number of internal writes. Only their type is compared.
DEPLOYED = {"status", "revision_number", "provider:segmentation_id", "dns_assignment", "binding:vif_type", "quota"}


class Server(Protocol):
    project: str

    def send(self, line: str, body: object = None) -> tuple[int, Any]: ...

    def keep(self) -> None:
        """Makes the current resources permanent."""

    def undo(self, created: list[str], /) -> None:
        """Deletes the others, which have these paths."""


class Mainstay:
    def __init__(self, cloud: Cloud) -> None:
        self.cloud = cloud
        self.project = cloud.project

    def send(self, line: str, body: object = None) -> tuple[int, Any]:
        return self.cloud.send("network", line, body)

    def keep(self) -> None:
        pass

    def undo(self, created: list[str]) -> None:
        for path in reversed(created):
            if self.send(f"DELETE {path}")[0] in (204, 404):
                continue
            if path.startswith("/trunks"):
                self.send(f"PUT {path}", {"trunk": {"admin_state_up": True}})
            if path.startswith("/routers"):
                self.send(f"PUT {path}", {"router": {"routes": []}})
                for port in self.cloud.ok("network", f"GET /ports?device_id={path.split('/')[-1]}")["ports"]:
                    self.send(f"PUT {path}/remove_router_interface", {"port_id": port["id"]})
            self.cloud.ok("network", f"DELETE {path}")


@dataclasses.dataclass
class Outcome:
    status: int
    # With names instead of ids and other chosen values.
    body: Any


class Runner:
    """Runs cases on one server, each from the same state."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.known: dict[str, Json] = {"project": {"id": server.project}, "unknown": {"id": UNKNOWN}}
        self.created: list[str] = []
        self.prepare(PERMANENT)
        self.created.clear()
        server.keep()
        # The steps that led to the current state; `None` after a case has changed it.
        self.setup: Case | None = []

    def fill(self, text: str) -> str:
        def find(found: re.Match[str]) -> str:
            return urllib.parse.quote(str(self.known[found[1]].get(found[2] or "id")))

        return re.sub(r"{(\w+)(?:\.([\w:-]+))?}", find, text)

    def perform(self, step: Step) -> Outcome:
        line = self.fill(step.line)
        status, body = self.server.send(line, json.loads(self.fill(json.dumps(step.body))))
        if status == 201:
            (shown,) = body.values()
            for resource in shown if isinstance(shown, list) else [shown]:
                self.known[step.name] = resource
                self.created.append(f"{line.split()[1]}/{resource['id']}")
        text = json.dumps(body)
        for name, resource in self.known.items():
            text = text.replace(resource["id"], f"<{name}>")
        for pattern, name in CHOSEN.items():
            text = re.sub(pattern, name, text)
        return Outcome(status, json.loads(text))

    def prepare(self, steps: Case) -> None:
        for step in steps:
            outcome = self.perform(step)
            if outcome.status >= 400:
                raise RuntimeError(f"{step} failed: {outcome}")
        # Ids are random, and lists are in their order.
        if steps and steps[-1].name == "second" and self.known["new"]["id"] > self.known["second"]["id"]:
            self.reset()
            self.prepare(steps)

    def reset(self) -> None:
        self.server.undo(self.created)
        self.created.clear()

    def run(self, case: Case) -> Outcome:
        *setup, last = case
        if setup != self.setup:
            self.reset()
            self.prepare(setup)
        outcome = self.perform(last)
        # Neutron does not undo every failed change.
        is_refused_early = outcome.status == 400 and "HTTPBadRequest" in str(outcome.body)
        self.setup = setup if last.line.startswith("GET") or is_refused_early else None
        return outcome


@dataclasses.dataclass
class Judge:
    """Finds the differences between two outcomes."""

    attributes: dict[str, dict[str, Json]]
    messages: dict[str, list[str]]

    def compare(self, theirs: Outcome, ours: Outcome) -> Iterator[str]:
        if ours.status == 500 or ours.status > 501:
            yield f"fails with {ours.status}"
        elif theirs.status >= 500:
            return
        elif theirs.status < 400 <= ours.status:
            yield f"is refused with {ours.status}"
        elif ours.status < 400 <= theirs.status:
            yield "is accepted"
        elif ours.status != theirs.status:
            yield f"has the status {ours.status}, not {theirs.status}"
        elif theirs.status < 400:
            yield from self.compare_values("body", theirs.body, ours.body)
        elif isinstance(error := (theirs.body or {}).get("NeutronError"), dict):
            yield from self.compare_errors(error, ours.body["NeutronError"])

    def compare_errors(self, theirs: Json, ours: Json) -> Iterator[str]:
        if theirs["type"] != ours["type"]:
            yield f"has the type {ours['type']}, not {theirs['type']}"
        elif not re.search(
            ".*".join(map(re.escape, self.find_phrase(theirs))).replace(*OWNER), ours["message"].replace(*OWNER)
        ):
            yield f"lacks the phrase of {theirs['type']}"

    def find_phrase(self, error: Json) -> list[str]:
        """The fixed parts of the first sentence of an error."""
        for template in self.messages.get(error["type"], []):
            parts = [it.strip(" .:,='\"()") for it in re.split(r"%\(\w+\)\w", re.split(r"\.\s", template)[0])]
            if all(it in error["message"] for it in parts):
                return parts
        return [it.strip(" .") for it in re.split(r"\[.*\]|'.*'|\d+", re.split(r"[.:] ", error["message"])[0])]

    def compare_values(self, name: str, theirs: Any, ours: Any) -> Iterator[str]:
        if name in DEPLOYED and type(theirs) is type(ours):
            return
        if name.endswith("_links"):
            if describe_links(theirs) != describe_links(ours):
                yield f"links {describe_links(ours)}, not {describe_links(theirs)}"
        elif isinstance(theirs, dict) and isinstance(ours, dict):
            defined = self.attributes.get(next((it.many for it in COLLECTIONS if it.one == name), name), theirs)
            for key in sorted({*theirs, *(it for it in ours if it.endswith("_links"))}):
                if key.endswith("_links") or (key in defined and key in ours):
                    yield from self.compare_values(key, theirs.get(key), ours.get(key))
                elif key in defined:
                    yield f"{name} lacks {key}"
        elif isinstance(theirs, list) and isinstance(ours, list):
            if len(theirs) != len(ours):
                yield f"{name} has {len(ours)} entries, not {len(theirs)}"
                return
            for pair in zip(sorted(theirs, key=identify), sorted(ours, key=identify), strict=True):
                yield from self.compare_values(name, *pair)
        elif theirs != ours:
            yield f"{name} is {json.dumps(ours):.60}, not {json.dumps(theirs):.60}"


def identify(entry: Any) -> str:
    return str([entry.get(it) for it in ("id", "ethertype")] if isinstance(entry, dict) else entry)


def describe_links(links: list[Json] | None) -> list[str]:
    return [
        " ".join([it["rel"], *sorted(re.findall(r"(?:marker|page_reverse)=[^&]*", it["href"]))]) for it in links or []
    ]


def describe(case: Case) -> str:
    """The last request, without the members that all requests of its collection have."""
    last = case[-1]
    body = last.body
    for it in COLLECTIONS:
        if last.line == f"POST {it.path}" and isinstance(body, dict) and isinstance(members := body.get(it.one), dict):
            changed = {key: value for key, value in members.items() if (key, value) not in it.base.items()}
            body = {**body, it.one: {**changed, **{key: "ABSENT" for key in it.base if key not in members}}}
    return re.sub("x{256}", "LONG", f"{last.line} {json.dumps(body)}")[:300]


def list_cases(attributes: dict[str, dict[str, Json]]) -> list[Case]:
    announced = (it for it in COLLECTIONS if "id" in attributes[it.many])
    derived = (case for it in announced for case in network_cases.derive(it, attributes[it.many]))
    return [*derived, *network_cases.list_reads(attributes), *network_cases.list_actions(), *network_cases.SCENARIOS]


def report(case: Case, finding: str, theirs: Outcome, ours: Outcome) -> str:
    errors = (f"{name}: {it.body!s:.300}" for name, it in (("Neutron", theirs), ("Mainstay", ours)) if it.status >= 400)
    return " ".join([f"{describe(case)} => {finding};", *errors])


def find_difference(line: str) -> str | None:
    """The pattern of the deliberate difference that a report shows."""
    return next((it for patterns in NETWORK.values() for it in patterns if re.search(it, line)), None)


def main(binary: str, home: str, pattern: str = "") -> int:
    cloud = Cloud(binary, home)
    neutron = Neutron(cloud.project)
    announced = {it["alias"] for it in cloud.ok("network", "GET /extensions")["extensions"]}
    judge = Judge(neutron.list_attributes(announced), neutron.list_messages())
    runners = [Runner(neutron), Runner(Mainstay(cloud))]
    counts: collections.Counter[str] = collections.Counter()
    reports = []
    for case in {repr(it): it for it in list_cases(judge.attributes) if re.search(pattern, describe(it))}.values():
        theirs, ours = (runner.run(case) for runner in runners)
        findings = sorted(set(judge.compare(theirs, ours)))
        reports += [report(case, it, theirs, ours) for it in findings]
        counts["differ" if findings else "fail in Neutron" if theirs.status >= 500 else "agree"] += 1

    problems = [it for it in reports if not find_difference(it)]
    used = set(map(find_difference, reports))
    for row, patterns in NETWORK.items():
        if f"\n| {row} |" not in REFERENCE.read_text():
            problems.append(f"{REFERENCE.name} has no row for {row}")
        problems += [f"a listed difference no longer occurs: {it}" for it in patterns if not pattern and it not in used]
    summary = ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
    print(*problems, f"network: of {counts.total()} requests, {summary}; {len(problems)} problems", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
