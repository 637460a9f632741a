"""Checks a cell's compute or volume API against the schemas of the original, at every microversion.

    check.py CLOUDS_YAML compute|volume [--quick] [PATTERN]

The cell needs two fake nodes or more, and is unusable for anything else. `--quick` sends a request only at the microversions
around each change of the original's contract. PATTERN selects cases by their request line or action.
"""
import collections
import dataclasses
import itertools
import json
import re
import sys
import urllib.parse
import warnings

import jsonschema
from tempest.lib.common import jsonschema_validator as tempests

import cases
import probes
from cloud import Cloud, Scope
from differences import DIFFERENCES, UNREACHED
from fixtures import FIXTURES, permanent
from originals import Cinder, Contract, Nova, Tempest, Version, best_match, text

# Stands for each resource when a body is checked against the original's schema.
SOME_ID = "00000000-0000-4000-8000-000000000001"


def describe(error: jsonschema.ValidationError) -> list[str]:
    """The violations without their values, so that they are equal in all responses."""
    if error.context:
        by_alternative = collections.defaultdict(list)
        for inner in error.context:
            by_alternative[inner.relative_schema_path[0]].append(inner)
        nearest = min(by_alternative.values(), key=lambda all: (any(it.validator == "type" and not it.path for it in all), len(all)))
        return [line for inner in nearest for line in describe(inner)]
    path = ".".join(part for part in error.absolute_path if isinstance(part, str)) or "the body"
    if error.validator == "additionalProperties":
        return [f"{path}: has {name}" for name in re.findall(r"'([^']*)'", error.message.split(" do")[0])]
    if error.validator == "required":
        return [f"{path}: {error.message}"]
    shown = json.dumps(error.instance) if error.validator in ("enum", "const") else type(error.instance).__name__
    return [f"{path}: {shown} violates {error.validator} {error.validator_value!s:.80}"]


def ranges(versions: set[Version]) -> str:
    runs = itertools.groupby(enumerate(sorted(versions)), lambda it: it[1][1] - it[0])
    runs = ([version for _, version in run] for _, run in runs)
    return ", ".join(text(run[0]) + (f"-{text(run[-1])}" if len(run) > 1 else "") for run in runs)


@dataclasses.dataclass
class Subject:
    """A case, and the route of Mainstay that serves it."""

    case: cases.Case
    method: str
    path: str
    action: str | None
    route: str
    operation: dict

    def __str__(self) -> str:
        return " ".join(filter(None, [self.method, self.route, self.action]))

    def refuses(self, name: str | None) -> bool:
        """Whether the API reference lists the route, or the property or one of its parents, as refused."""
        listed = self.operation.get("x-refused", {})
        return self.operation.get("x-support") == "refused" or any(f"{name}.".startswith(f"{it}.") for it in listed)


class Checker:
    def __init__(self, cloud: Cloud, service: str, is_quick: bool):
        self.cloud, self.service, self.is_quick = cloud, service, is_quick
        if service == "compute":
            package = "tempest.lib.services.compute"
            self.original, self.tempest = Nova(), Tempest(package, f"{package}.base_compute_client", "COMPUTE_MICROVERSION")
        else:
            package = "tempest.lib.services.volume"
            self.original, self.tempest = Cinder(), Tempest(f"{package}.v3", f"{package}.base_client", "VOLUME_MICROVERSION")
        root = cloud.ok(service, "GET /")
        announced = root.get("version") or root["versions"][0]
        (major, least), (_, most) = (map(int, announced[key].split(".")) for key in ("min_version", "version"))
        self.versions = [(major, minor) for minor in range(least, most + 1)]
        paths = cloud.ok(service, "GET /openapi.json")["paths"]
        self.paths = {path: methods for path, methods in paths.items() if not path.startswith("/{project_id}")}
        self.permanent = permanent(cloud)
        cloud.keep_existing()
        self.shared, self.validators = self.scope(), {}
        self.findings, self.examples = collections.defaultdict(set), {}
        self.reached, self.counts = set(), collections.Counter()

    def scope(self) -> Scope:
        return Scope(self.cloud, FIXTURES, self.permanent)

    def subject(self, case: cases.Case) -> Subject:
        method, path = case.line.split(" ")
        route = best_match(self.paths, path)
        action = next(iter(case.body)) if path.endswith("/action") else None
        return Subject(case, method, path, action, route, self.paths[route][method.lower()])

    def report(self, subject: Subject, finding: str, version: Version, example="") -> None:
        self.findings[f"{subject}: {finding}"].add(version)
        self.examples.setdefault(f"{subject}: {finding}", str(example)[:300])

    def errors(self, schema: dict, document, is_tempests: bool = False) -> list:
        if id(schema) not in self.validators:
            if is_tempests:
                self.validators[id(schema)] = tempests.JSONSCHEMA_VALIDATOR(schema, format_checker=tempests.FORMAT_CHECKER)
            else:
                self.validators[id(schema)] = self.original.validator(schema)
        return list(self.validators[id(schema)].iter_errors(document))

    def send(self, subject: Subject, version: Version, body, query: str = "", token: str = "") -> tuple[int, object]:
        """Sends a request. Reads share their resources, and each change gets new ones."""
        scope = self.shared if subject.method == "GET" else self.scope()
        for name in subject.case.needs.split():
            scope[name]
        line = scope.fill(subject.case.line + query)
        answer = self.cloud.send(self.service, line, scope.fill(body), version, token)
        if subject.path.startswith(("/os-services", "/os-hosts")) and subject.method == "PUT":
            self.cloud.ok("compute", scope.fill("PUT /os-services/{service}"), {"status": "enabled"}, (2, 53))
        return answer

    def contracts(self, subject: Subject) -> dict[Version, Contract | None]:
        meaningful = (it for it in self.versions if subject.case.since <= it[1] <= subject.case.until)
        return {it: self.original.contract(subject.method, subject.path, subject.action, it) for it in meaningful}

    def check_responses(self, subject: Subject) -> None:
        expectations = {
            version: (contract, self.tempest.expectation(subject.method, subject.path, subject.action, version))
            for version, contract in self.contracts(subject).items()
        }
        for version, (contract, expected) in expectations.items():
            neighbours = (expectations.get((version[0], version[1] + step)) for step in (-1, 1))
            if self.is_quick and all(it == (contract, expected) for it in neighbours):
                continue
            body = probes.conform(subject.case.body, contract and contract.body)
            status, answer = self.send(subject, version, body)
            if not contract:
                if status < 400:
                    self.report(subject, "succeeds, and the original has no such request", version)
            elif status < 400:
                self.check_response(subject, version, (contract, expected), status, answer)
                # Members see fewer attributes, and lack the permission for some routes.
                if subject.method == "GET" and (seen := self.send(subject, version, None, token=self.permanent["member_token"]))[0] < 400:
                    self.check_response(subject, version, (contract, expected), *seen)
            elif status in (400, 403, 409, 501) and subject.refuses(subject.action):
                self.reached.add(str(subject))
            else:
                self.report(subject, f"fails with {status}", version, answer)

    def check_response(self, subject: Subject, version: Version, expectations: tuple, status: int, answer) -> None:
        contract, expected = expectations
        self.reached.update([str(subject), f"{subject.method} {subject.route}"])
        statuses = [contract.status] if contract.status else (expected or {}).get("status_code", [status])
        if status not in statuses:
            self.report(subject, f"status {status} instead of {statuses[0]}", version)
        schemas = [("Nova", contract.response), ("Tempest", (expected or {}).get("response_body"))]
        for source, schema in schemas:
            for error in self.errors(schema, answer, source == "Tempest") if schema else []:
                for violation in describe(error):
                    self.report(subject, f"{source}: {violation}", version, error.message)
        self.counts["responses checked against a schema" if any(schema for _, schema in schemas) else "responses without a schema"] += 1

    def check_requests(self, subject: Subject) -> None:
        """Sends each variant at the first and the last microversion at which the original accepts it."""
        accepted = collections.defaultdict(dict)
        runs = itertools.groupby(self.contracts(subject).items(), lambda it: it[1] and (it[1].body, it[1].query))
        for schemas, run in runs:
            versions = [version for version, _ in run]
            for key, request in self.variants(subject, *schemas) if schemas else []:
                accepted[key].update(dict.fromkeys(versions, request))
        declared = {it["name"] for it in subject.operation.get("parameters", [])}
        ours = subject.operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
        for (path, value), requests in accepted.items():
            name, is_query = probes.name(path), requests[max(requests)][1] != ""
            if subject.refuses(name) and (is_query or subject.refuses(probes.name(path[:-1]))):
                continue
            for version in {max(requests)} if self.is_quick else {min(requests), max(requests)}:
                status, answer = self.send(subject, version, *requests[version])
                self.counts["variants of requests"] += 1
                if status >= 400 and (status in (500, 503) or not subject.refuses(name)):
                    self.report(subject, f"{name} = {value:.40} is refused with {status}", version, answer)
                elif status < 400 and not (name in declared if is_query else probes.is_declared(ours, path)):
                    self.report(subject, f"{name} is accepted, and missing from openapi.json", version)

    def variants(self, subject: Subject, body_schema: dict | None, query_schema: dict | None):
        """The variants that the original accepts: their property and value, and their body and query."""
        base = probes.conform(subject.case.body, body_schema)
        for path, schema in probes.properties(body_schema or {}):
            for value in probes.values(path, schema, base):
                body = probes.replaced(base, path, value)
                if body != base and self.accepts(body_schema, body):
                    yield (path, json.dumps(value, default=str)), (body, "")
        for name, schema in (query_schema or {}).get("properties", {}).items():
            candidates = cases.SAMPLES.get(f"?{name}", [*(probes.samples((name,)) or []), "1", "true"])
            value = next((it for it in candidates if isinstance(it, str) and self.accepts(schema, [it])), None)
            if value and f"{name}=" not in subject.path:
                query = ("&" if "?" in subject.path else "?") + f"{name}={urllib.parse.quote(value, safe='{}&=')}"
                yield ((name,), json.dumps(value)), (base, query)

    def accepts(self, schema: dict, body) -> bool:
        """Whether the original's schema accepts `body`, with a typical value for each fixture."""
        typical = {name: "192.0.2.1" if name.endswith("address") else SOME_ID for name in FIXTURES}
        filled = Scope(self.cloud, {}, {**typical, "transfer_key": "key", **self.permanent}).fill(body)
        try:
            return not self.errors(schema, filled)
        except Exception:
            # Cinder's format checks reject a value with an exception of any type.
            return False

    def run(self, selected: list[cases.Case]) -> None:
        probed = set()
        for case in sorted(selected, key=lambda case: not case.line.startswith("GET")):
            subject = self.subject(case)
            # Cases of the same request have the same variants.
            kind = (str(subject), subject.path.split("/")[-1] if "{what}" in subject.route else "", case.since)
            try:
                if subject.method != "GET":
                    self.cloud.clean()
                self.check_responses(subject)
                if kind not in probed:
                    self.check_requests(subject)
            except (RuntimeError, TimeoutError) as error:
                self.report(subject, "a fixture failed", self.versions[0], error)
            probed.add(kind)

    def unreached(self) -> list[str]:
        """Mainstay's routes without a checked response, and the original's actions without one."""
        routes = [(method.upper(), path, it) for path, methods in self.paths.items() for method, it in methods.items()]
        routes = [(method, path) for method, path, it in routes if it.get("x-support") != "refused"]
        missing = [f"{method} {path}" for method, path in routes if f"{method} {path}" not in self.reached]
        for method, path in routes:
            for action in self.original.handlers(method, path) if f"{method} {path}" in self.reached and path.endswith("/action") else []:
                is_announced = any(self.original.contract(method, path, action, it) for it in self.versions)
                if is_announced and f"{method} {path} {action}" not in self.reached:
                    missing.append(f"{method} {path} {action}")
        return missing


def main(clouds: str, service: str, *options: str) -> int:
    warnings.simplefilter("ignore")
    pattern = next((it for it in options if it != "--quick"), "")
    checker = Checker(Cloud(clouds), service, "--quick" in options)
    selected = [it for it in getattr(cases, service.upper()) if re.search(pattern, str(checker.subject(it)))]
    checker.run(selected)

    problems, used = [], set()
    for finding, versions in checker.findings.items():
        example, (_, first) = checker.examples[finding], min(versions)
        listed = [it for it in DIFFERENCES[service] if it.since <= first and re.search(it.pattern, f"{finding} {example}")]
        used.update(listed)
        if not listed:
            problems.append(f"{finding} [{ranges(versions)}] {example}")
    if not pattern:
        problems += [f"a listed difference no longer occurs: {known.pattern}" for known in DIFFERENCES[service] if known not in used]
        for route in checker.unreached():
            if route in UNREACHED[service]:
                print(f"not reached: {route}: {UNREACHED[service][route]}")
            else:
                problems.append(f"not reached: {route}")
    counts = ", ".join(f"{count} {name}" for name, count in sorted(checker.counts.items()))
    verdict = f"{len(used)} deliberate differences, {len(problems)} problems"
    print(*problems, f"{service} {ranges(set(checker.versions))}: {counts}; {verdict}", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
