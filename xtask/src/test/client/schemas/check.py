"""Checks a cell's compute or volume API against the schemas of the original, at every microversion.

    PYTHONPATH=.. check.py BINARY HOME compute|volume [--quick] [PATTERN]

The cell in HOME needs two fake nodes or more and the physical network `schemas`, and is unusable for anything else. `--quick` sends a
request only at the microversions around each change of the original's contract. PATTERN selects cases by their route or action.
"""

import collections
import dataclasses
import itertools
import json
import re
import sys
import urllib.parse
import warnings
from collections.abc import Iterator
from typing import Any

import jsonschema
from tempest.lib.common import jsonschema_validator as tempests

import cases
import completeness
import probes
from cloud import Cloud, Scope, wait
from differences import DIFFERENCES
from fixtures import FIXTURES, discard_ended_migration, permanent
from originals import Cinder, Contract, Json, Nova, Tempest, Version, best_match, text

# Stands for each resource when a body is checked against the original's schema.
SOME_ID = "00000000-0000-4000-8000-000000000001"
# The statuses that no refusal may have.
FAULTS = (500, 502, 503, 504)


def describe(error: jsonschema.ValidationError) -> list[str]:
    """The violations without their values, so that they are equal in all responses."""
    if error.context:
        by_alternative = collections.defaultdict(list)
        for inner in error.context:
            by_alternative[inner.relative_schema_path[0]].append(inner)
        nearest = min(
            by_alternative.values(),
            key=lambda all: (any(it.validator == "type" and not it.path for it in all), len(all)),
        )
        return [line for inner in nearest for line in describe(inner)]
    path = ".".join(part for part in error.absolute_path if isinstance(part, str)) or "the body"
    if error.validator == "additionalProperties":
        return [f"{path}: has {name}" for name in re.findall(r"'([^']*)'", error.message.split(" do")[0])]
    if error.validator == "required":
        return [f"{path}: {error.message}"]
    shown = json.dumps(error.instance) if error.validator in ("enum", "const") else type(error.instance).__name__
    return [f"{path}: {shown} violates {error.validator} {error.validator_value!s:.80}"]


def ranges(versions: set[Version]) -> str:
    groups = itertools.groupby(enumerate(sorted(versions)), lambda it: it[1][1] - it[0])
    runs = ([version for _, version in run] for _, run in groups)
    return ", ".join(text(run[0]) + (f"-{text(run[-1])}" if len(run) > 1 else "") for run in runs)


@dataclasses.dataclass
class Subject:
    """A case, and the route of Mainstay that serves it."""

    case: cases.Case
    method: str
    path: str
    action: str | None
    route: str
    operation: Json
    # The original's contract at each microversion.
    contracts: dict[Version, Contract | None]
    # The resources of the previous request, if the next one can use them.
    scope: Scope | None = None

    def __str__(self) -> str:
        return " ".join(filter(None, [self.method, self.route, self.action]))

    def refuses(self, name: str | None) -> bool:
        """Whether the API reference lists the route, or the property or one of its parents, as refused."""
        listed = self.operation.get("x-refused", {})
        return self.operation.get("x-support") == "refused" or any(f"{name}.".startswith(f"{it}.") for it in listed)


class Checker:
    def __init__(self, cloud: Cloud, service: str, is_quick: bool) -> None:
        self.cloud, self.service, self.is_quick = cloud, service, is_quick
        self.original: Nova | Cinder
        if service == "compute":
            package = "tempest.lib.services.compute"
            self.original, self.tempest = (
                Nova(),
                Tempest(package, f"{package}.base_compute_client", "COMPUTE_MICROVERSION"),
            )
        else:
            package = "tempest.lib.services.volume"
            self.original, self.tempest = (
                Cinder(),
                Tempest(f"{package}.v3", f"{package}.base_client", "VOLUME_MICROVERSION"),
            )
        root = cloud.ok(service, "GET /")
        announced = root.get("version") or root["versions"][0]
        (major, least), (_, most) = (map(int, announced[key].split(".")) for key in ("min_version", "version"))
        self.versions = [(major, minor) for minor in range(least, most + 1)]
        paths = cloud.ok(service, "GET /openapi.json")["paths"]
        self.paths = {path: methods for path, methods in paths.items() if not path.startswith("/{project_id}")}
        self.permanent = permanent(cloud)
        cloud.keep_existing()
        self.shared = self.scope()
        self.validators: dict[int, jsonschema.protocols.Validator] = {}
        self.valid: set[tuple[int, int]] = set()
        self.findings: dict[str, set[Version]] = collections.defaultdict(set)
        self.examples: dict[str, str] = {}
        self.reached: set[str] = set()
        self.counts: collections.Counter[str] = collections.Counter()

    def scope(self) -> Scope:
        return Scope(self.cloud, FIXTURES, self.permanent)

    def subject(self, case: cases.Case) -> Subject:
        method, path = case.line.split(" ")
        route = best_match(self.paths, path)
        assert route is not None, f"openapi.json has no route for {case.line}"
        action = next(iter(case.body or {})) if path.endswith("/action") else None
        meaningful = (it for it in self.versions if case.since <= it[1] <= case.until)
        contracts = {it: self.original.contract(method, path, action, it) for it in meaningful}
        return Subject(case, method, path, action, route, self.paths[route][method.lower()], contracts)

    def report(self, subject: Subject, finding: str, version: Version, example: object = "") -> None:
        self.findings[f"{subject}: {finding}"].add(version)
        self.examples.setdefault(f"{subject}: {finding}", str(example)[:300])

    def errors(self, schema: Json, document: Any, is_tempests: bool = False) -> list[jsonschema.ValidationError]:
        key = (id(schema), hash(json.dumps(document)))
        if key in self.valid:
            return []
        if id(schema) not in self.validators:
            if is_tempests:
                self.validators[id(schema)] = tempests.JSONSCHEMA_VALIDATOR(
                    schema, format_checker=tempests.FORMAT_CHECKER
                )
            else:
                self.validators[id(schema)] = self.original.validator(schema)
        errors = list(self.validators[id(schema)].iter_errors(document))
        if not errors:
            self.valid.add(key)
        return errors

    def send(
        self, subject: Subject, version: Version, body: object, query: str = "", token: str = ""
    ) -> tuple[int, object]:
        """Sends a request. Reads share their resources. A change gets new ones, unless the previous request left them usable."""
        scope = self.shared if subject.method == "GET" else subject.scope or self.scope()

        def attempt() -> tuple[int, object] | None:
            for name in subject.case.needs.split():
                scope[name]
            status, answer = self.cloud.send(
                self.service, scope.fill(subject.case.line + query), scope.fill(body), version, token
            )
            missed_migration = "{stranded}/migrations" in subject.path and (
                status in (400, 404) or answer == {"migrations": []}
            )
            return None if missed_migration and discard_ended_migration(self.cloud, scope) else (status, answer)

        status, answer = wait("a migration that outlasts a request", attempt)
        # Other cases change the shared server, so its fixtures run again. A request that does not exist needs none of their effects.
        is_shared_server = (
            self.cloud.reused and self.cloud.reused == scope.known.get("server") and subject.contracts[version]
        )
        subject.scope = scope if (status >= 400 or subject.case.is_repeatable) and not is_shared_server else None
        return status, answer

    def check_version(self, subject: Subject, version: Version) -> None:
        """Sends a case at one microversion, and checks the response."""

        def expectations(version: Version) -> tuple[Contract | None, Json | None]:
            return subject.contracts.get(version), self.tempest.expectation(
                subject.method, subject.path, subject.action, version
            )

        neighbours = [(version[0], version[1] + step) for step in (-1, 1)]
        if self.is_quick and all(
            it in subject.contracts and expectations(it) == expectations(version) for it in neighbours
        ):
            return
        contract = subject.contracts[version]
        status, answer = self.send(
            subject, version, probes.conform(subject.case.body, contract.body if contract else None)
        )
        if not contract:
            self.counts["requests that the original lacks"] += 1
            if status < 400 or status in FAULTS:
                self.report(subject, f"answers {status}, and the original has no such request", version)
        elif status < 400:
            self.check_response(subject, version, status, answer)
            if subject.method == "GET":
                self.check_read(subject, version, answer)
        elif status in (400, 403, 409, 501) and subject.refuses(subject.action):
            self.counts["listed refusals"] += 1
            self.reached.add(str(subject))
        else:
            self.report(subject, f"fails with {status}", version, answer)

    def check_read(self, subject: Subject, version: Version, answer: object) -> None:
        if isinstance(answer, dict) and list(answer.values()) == [[]]:
            self.report(subject, "the list is empty, so no entry is checked", version)
        # Members see fewer attributes, and lack the permission for some routes and resources.
        status, answer = self.send(subject, version, None, token=self.permanent["member_token"])
        if status < 400:
            self.check_response(subject, version, status, answer)
        elif status not in (403, 404):
            self.report(subject, f"fails for a member with {status}", version, answer)

    def check_response(self, subject: Subject, version: Version, status: int, answer: object) -> None:
        contract, expected = (
            subject.contracts[version],
            self.tempest.expectation(subject.method, subject.path, subject.action, version) or {},
        )
        self.reached.update([str(subject), f"{subject.method} {subject.route}"])
        assert contract, "only responses to the original's requests are checked"
        statuses = [contract.status] if contract.status else expected.get("status_code", [status])
        if status not in statuses:
            self.report(subject, f"status {status} instead of {statuses[0]}", version)
        for header in expected.get("response_header", {}).get("required", []):
            if header not in self.cloud.headers:
                self.report(subject, f"Tempest: the header {header} is missing", version)
        # Tempest does not check the response that has only a reservation's id.
        is_reservation = isinstance(answer, dict) and list(answer) == ["reservation_id"]
        schemas = [("Nova", contract.response), ("Tempest", None if is_reservation else expected.get("response_body"))]
        for source, schema in schemas:
            for error in self.errors(schema, answer, source == "Tempest") if schema else []:
                for violation in describe(error):
                    self.report(subject, f"{source}: {violation}", version, error.message)
        self.counts[
            "responses checked against a schema"
            if any(schema for _, schema in schemas)
            else "responses without a schema"
        ] += 1

    def check_requests(self, subject: Subject) -> None:
        """Sends each variant at both ends of each range of microversions at which the original accepts it."""
        accepted: dict[tuple[probes.Path, str], dict[Version, tuple[object, object, str]]] = collections.defaultdict(
            dict
        )
        known: set[str] = set()
        sent = set(probes.names_in(subject.case.body))
        for schemas, run in itertools.groupby(
            subject.contracts.items(), lambda it: it[1] and (it[1].body, it[1].query)
        ):
            versions = [version for version, _ in run]
            known.update(probes.name(path) for schema in schemas or [] for path, _ in probes.properties(schema or {}))
            for path, value, body, query in self.variants(subject, *schemas) if schemas else []:
                sent.update([probes.name(path), *probes.names_in(body)])
                accepted[path, json.dumps(value, default=str)].update(dict.fromkeys(versions, (value, body, query)))
        for name in known - sent:
            if f"{name}=" not in subject.path and not subject.refuses(name):
                self.report(subject, f"{name} needs a value in SAMPLES", min(subject.contracts))
        for (path, _), requests in accepted.items():
            if subject.refuses(probes.name(path[:-1])):
                continue
            ends = [it for it in requests if not all((it[0], it[1] + step) in requests for step in (-1, 1))]
            for version in ends[-1:] if self.is_quick else ends:
                self.check_variant(subject, version, path, *requests[version])

    def check_variant(
        self, subject: Subject, version: Version, path: probes.Path, value: object, body: object, query: str
    ) -> None:
        name, subject.scope = probes.name(path), subject.scope if subject.case.is_repeatable else None
        status, answer = self.send(subject, version, body, query)
        self.counts["variants of requests"] += 1
        if status >= 400:
            is_listed = subject.refuses(name) and (name == subject.action or probes.may_be_refused(path, value))
            if status in FAULTS or not is_listed:
                self.report(
                    subject, f"{name} = {json.dumps(value, default=str):.40} is refused with {status}", version, answer
                )
            return
        self.check_response(subject, version, status, answer)
        ours = subject.operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
        if path[-1] != probes.UNKNOWN_MEMBER and not (
            any(it["name"] == name for it in subject.operation.get("parameters", []))
            if query
            else probes.is_declared(ours, path)
        ):
            self.report(subject, f"{name} is accepted, and missing from openapi.json", version)
        # The next variant may have the same unique name or id.
        if "{unique}" in str(subject.case.body) and path[-1] in ("name", "id"):
            self.clean(subject)

    def variants(
        self, subject: Subject, body_schema: Json | None, query_schema: Json | None
    ) -> Iterator[tuple[probes.Path, object, object, str]]:
        """The variants that the original accepts: their property and value, and their body and query."""
        base = probes.conform(subject.case.body, body_schema)
        for path, schema in probes.properties(body_schema or {}):
            for value in probes.values(path, schema, base):
                body = probes.replaced(base, path, value)
                if body != base and self.accepts(body_schema or {}, body):
                    yield path, value, body, ""
        for parent in probes.open_objects(body_schema or {}):
            path = (*parent, probes.UNKNOWN_MEMBER)
            body = probes.replaced(base, path, "x")
            # Both originals take exactly one action.
            if (parent or not subject.action) and self.accepts(body_schema or {}, body):
                yield path, "x", body, ""
        for name, schema in (query_schema or {}).get("properties", {}).items():
            usable = (it for it in probes.query_values(name, subject.case.marker) if self.accepts(schema, [it]))
            listed = [it for it in schema.get("items", {}).get("enum", []) if isinstance(it, str)]
            for value in listed or itertools.islice(usable, 1):
                if f"{name}=" not in subject.path:
                    yield (
                        (name,),
                        value,
                        base,
                        ("&" if "?" in subject.path else "?") + f"{name}={urllib.parse.quote(value, safe='{}&=')}",
                    )

    def accepts(self, schema: Json, body: object) -> bool:
        """Whether the original's schema accepts `body`, with a typical value for each fixture."""
        typical = {name: "192.0.2.1" if name.endswith("address") else SOME_ID for name in FIXTURES}
        filled = Scope(self.cloud, {}, {**typical, "transfer_key": "key", **self.permanent}).fill(body)
        try:
            return not self.errors(schema, filled)
        except Exception:
            # Cinder's format checks reject a value with an exception of any type.
            return False

    def clean(self, *subjects: Subject) -> None:
        self.cloud.clean()
        for subject in subjects:
            subject.scope = None

    def run(self, selected: list[Subject]) -> None:
        groups: list[list[Subject]] = []
        probed = set()
        for subject in selected:
            if subject.case.follows and groups and groups[-1][0].method != "GET":
                groups[-1].append(subject)
            else:
                groups.append([subject])
        # Changes delete the resources of the reads, and nothing can be deleted once a node is down.
        for group in sorted(groups, key=lambda it: ("{stranded}" in it[0].path, it[0].method != "GET")):
            subject = group[0]
            try:
                if subject.method != "GET" and "{stranded}" not in subject.path:
                    self.clean()
                for version, subject in itertools.product(group[0].contracts, group):
                    self.check_version(subject, version)
                for subject in group:
                    # Cases of the same request have the same variants.
                    kind = (
                        str(subject),
                        subject.path.split("/")[-1] if "{what}" in subject.route else "",
                        subject.case.since,
                    )
                    if kind not in probed:
                        probed.add(kind)
                        self.check_requests(subject)
                if subject.method == "PUT" and subject.path.startswith(("/os-services", "/os-hosts")):
                    self.cloud.ok("compute", self.scope().fill("PUT /os-hosts/{host}"), {"status": "enable"})
                    self.cloud.ok(
                        "compute", self.scope().fill("PUT /os-services/{service}"), {"status": "enabled"}, (2, 53)
                    )
            except (RuntimeError, TimeoutError) as error:
                self.report(subject, "a fixture failed", self.versions[0], error)


def main(binary: str, home: str, service: str, *options: str) -> int:
    warnings.simplefilter("ignore")
    pattern = next((it for it in options if it != "--quick"), "")
    checker = Checker(Cloud(binary, home), service, "--quick" in options)
    checker.run([it for it in map(checker.subject, getattr(cases, service.upper())) if re.search(pattern, str(it))])

    if not pattern:
        for finding in completeness.gaps(checker.original, checker.versions, checker.paths, checker.reached):
            checker.findings[finding], checker.examples[finding] = {checker.versions[0]}, ""

    problems, used = [], set()
    for finding, versions in checker.findings.items():
        example, (_, first) = checker.examples[finding], min(versions)
        listed = [
            it for it in DIFFERENCES[service] if it.since <= first and re.search(it.pattern, f"{finding} {example}")
        ]
        used.update(listed)
        if not listed:
            problems.append(f"{finding} [{ranges(versions)}] {example}")
    if not pattern:
        problems += [
            f"a listed difference no longer occurs: {known.pattern}"
            for known in DIFFERENCES[service]
            if known not in used
        ]
    counts = ", ".join(f"{count} {name}" for name, count in sorted(checker.counts.items()))
    verdict = f"{len(used)} deliberate differences, {len(problems)} problems"
    print(*problems, f"{service} {ranges(set(checker.versions))}: {counts}; {verdict}", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
