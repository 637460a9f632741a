"""Sends each probe as each caller, and compares the outcome with the decision of the original's rules."""

import dataclasses
import fnmatch
import functools
import importlib
import json
import re
import sys
from collections.abc import Iterator

from cloud import Cloud, Scope, wait
from fixtures import FIXTURES, discard_ended_migration, permanent
from originals import Json, best_match
from permissions.manual import Difference, read_differences
from permissions.policy import Request, load_policy
from permissions.probe import COMMON, Probe

# Each role implies the following ones.
ROLES = ["admin", "manager", "member", "reader"]
# The role and the project of each caller. Refused callers come first, because they leave the fixtures usable.
CALLERS = {
    "other role": ("unrelated", "project"),
    "foreign reader": ("reader", "other_project"),
    "foreign member": ("member", "other_project"),
    "foreign manager": ("manager", "other_project"),
    "reader": ("reader", "project"),
    "member": ("member", "project"),
    "manager": ("manager", "project"),
    "admin": ("admin", "project"),
}
# The attributes of a target that name its project, or its parent's.
OWNERS = ["project_id", "owner", "network:project_id", "security_group:project_id", "ext_parent:project_id"]
# Requests for which the originals have no rule, so that every token may send them.
UNGUARDED = re.compile(
    r"GET /(versions.*|extensions.*|schemas/.*|info/\w+|flavors(/[^/]+)?|os-availability-zone|resource_filters"
    r"|group_types|quotas/(project|tenant))?"
)


@dataclasses.dataclass
class Caller:
    name: str
    token: str
    credentials: Json

    @property
    def is_foreign(self) -> bool:
        return self.name.startswith("foreign")


@dataclasses.dataclass
class Outcome:
    status: int
    text: str
    is_granted: bool


def create_caller(cloud: Cloud, name: str, role: str, project: str) -> Caller:
    login = f"probing {name}"
    user = cloud.create("identity", "/users", "user", {"name": login, "password": login})
    found = cloud.ok("identity", f"GET /roles?name={role}")["roles"]
    role_id = found[0]["id"] if found else cloud.create("identity", "/roles", "role", {"name": role})
    cloud.ok("identity", f"PUT /projects/{project}/users/{user}/roles/{role_id}")
    token = cloud.login(login, login, cloud.ok("identity", f"GET /projects/{project}")["project"]["name"])[0]
    roles = ROLES[ROLES.index(role) :] if role in ROLES else [role]
    return Caller(name, token, {"user_id": user, "project_id": project, "roles": roles, "is_admin": role == "admin"})


class Checker:
    def __init__(self, cloud: Cloud, service: str) -> None:
        self.cloud = cloud
        self.service = service
        self.policy = load_policy(service)
        module = importlib.import_module(f"permissions.{service}")
        self.probes: list[Probe] = module.PROBES
        self.conditional = {rule for probe in self.probes for rule in probe.rules.split()}
        self.permanent = permanent(cloud)
        self.permanent["third_project"] = cloud.create("identity", "/projects", "project", {"name": "third"})
        self.permanent["third_token"] = create_caller(cloud, "third", "admin", self.permanent["third_project"]).token
        if hasattr(module, "prepare"):
            module.prepare(cloud, self.permanent)
        self.callers = [
            create_caller(cloud, name, role, self.permanent[project]) for name, (role, project) in CALLERS.items()
        ]
        self.permanent["foreign_token"] = next(it.token for it in self.callers if it.name == "foreign member")
        self.paths = self.read_paths()
        cloud.keep_existing()
        self.scope = self.create_scope()
        self.listed = read_differences(service)
        self.observed: set[Difference] = set()
        self.problems: list[str] = []

    def create_scope(self) -> Scope:
        return Scope(self.cloud, FIXTURES, self.permanent)

    def read_paths(self) -> Json:
        """The routes of the cell's OpenAPI document, relative to the API's version."""
        if self.service in ("compute", "volume"):
            paths = self.cloud.ok(self.service, "GET /openapi.json")["paths"]
        else:
            paths = self.cloud.ok("site", f"GET /{self.service}/openapi.json")["paths"]
        return {
            re.sub(r"^/v2(\.0)?/?", "/", path): it for path, it in paths.items() if not path.startswith("/{project_id}")
        }

    def find_route(self, request: Request) -> str | None:
        """The route that serves `request`, unless the API reference lists it, or the action, as refused."""
        method = request.method.lower()
        route = best_match([path for path, methods in self.paths.items() if method in methods], request.path)
        if route is None:
            return None
        operation = self.paths[route][method]
        return (
            None
            if operation.get("x-support") == "refused" or request.action in operation.get("x-refused", {})
            else route
        )

    def find_rules(self, probe: Probe) -> list[str]:
        """The rules that the original checks."""
        documented = [it for it in self.policy.find_rules(probe.request) if it not in self.conditional]
        return (documented if probe.base is None else probe.base.split()) + probe.rules.split()

    def find_denying_rules(self, probe: Probe, caller: Caller) -> list[str]:
        own = {"caller_project": caller.credentials["project_id"], "caller": caller.credentials["user_id"]}
        owner = "{project}" if probe.names_owned_resource else "{caller_project}"
        target = Scope(self.cloud, {}, self.permanent | own).fill(dict.fromkeys(OWNERS, owner) | probe.target)

        def allows(rule: str) -> bool:
            service, _, name = rule.rpartition("/")
            return load_policy(service or self.service).allows(name, target, caller.credentials)

        return [rule for rule in self.find_rules(probe) if not allows(rule)]

    def send(self, probe: Probe, caller: Caller) -> Outcome | None:
        """`None`: the fixture's migration has ended too early."""
        scope = self.scope
        for name in probe.needs.split():
            scope[name]
        line, body, pattern = scope.fill([probe.line, probe.body, probe.shows])
        status, answer = self.cloud.send(self.service, line, body, probe.version, caller.token)
        text = json.dumps(answer, default=repr)
        is_granted = status == probe.fails_with or (status < 300 and bool(re.search(pattern, text)))
        if "migration" in scope.known and not is_granted and discard_ended_migration(self.cloud, scope):
            return None
        if status < 300 and probe.request.method != "GET":
            self.scope = self.create_scope()
        return Outcome(status, text, is_granted)

    def compare(self, probe: Probe, caller: Caller, outcome: Outcome) -> str | None:
        """The problem with an outcome, if it has one."""
        if probe.is_unsupported:
            return "is supported, contrary to the probe" if outcome.is_granted or outcome.status == 500 else None
        denying = self.find_denying_rules(probe, caller)
        if outcome.is_granted == bool(denying):
            decision = "allowed" if outcome.is_granted else "refused"
            rules = denying or self.find_rules(probe) or ["no rule"]
            listed = [{it for it in self.listed if it.covers(rule, caller.name, decision)} for rule in rules]
            self.observed.update(*listed)
            # A request needs all of its rules: one stricter rule explains a refusal.
            if not (all(listed) if outcome.is_granted else any(listed)):
                return f"is {decision}, contrary to {' and '.join(rules)}"
        if not outcome.is_granted and outcome.status >= 300 and outcome.status not in self.list_refusals(probe, caller):
            return "is refused with a wrong status"
        if caller.is_foreign and probe.request.method == "GET" and not probe.names_owned_resource:
            owned = {name: str(it) for name, it in self.scope.known.items() if not COMMON.fullmatch(name)}
            if leaked := [name for name, it in owned.items() if f'"id": "{it}"' in outcome.text]:
                return f"shows another project's {', '.join(leaked)}"
        return None

    def list_refusals(self, probe: Probe, caller: Caller) -> tuple[int, ...]:
        """The statuses of a refusal. A hidden resource is not found, which is a bad request if the body names it."""
        if caller.is_foreign or caller.name == "other role":
            return (400, 403, 404)
        return (probe.refusal, 403, 404) if self.service in ("network", "image") else (probe.refusal,)

    def run(self, probe: Probe) -> None:
        if not self.find_rules(probe) and not UNGUARDED.fullmatch(probe.line.split("?")[0]):
            self.problems.append(f"{probe}: has no rule")
        if probe.request.method != "GET":
            self.scope = self.create_scope()
        callers: dict[str, list[str]] = {}
        examples: dict[str, str] = {}
        for caller in self.callers:
            outcome = wait("a migration that outlasts a request", functools.partial(self.send, probe, caller))
            if problem := self.compare(probe, caller, outcome):
                callers.setdefault(problem, []).append(f"{caller.name} ({outcome.status})")
                examples[problem] = outcome.text[:200] if outcome.status >= 300 else ""
        self.problems += [f"{probe}: {it} for {', '.join(names)} {examples[it]}" for it, names in callers.items()]

    def run_all(self, probes: list[Probe]) -> None:
        # Reads share their fixtures. Nothing can be deleted once a node is down.
        for probe in sorted(probes, key=lambda it: ("{stranded}" in it.line, it.request.method != "GET")):
            try:
                if self.service == "compute" and probe.request.method != "GET" and "{stranded}" not in probe.line:
                    # The nodes have capacity for only a part of all servers.
                    self.cloud.clean()
                self.run(probe)
            except (RuntimeError, TimeoutError) as error:
                self.problems.append(f"{probe}: a fixture failed: {error}")

    def find_gaps(self, probes: list[Probe]) -> Iterator[str]:
        probed = {rule for probe in probes for rule in self.find_rules(probe)}
        for rule, requests in self.policy.requests.items():
            if rule not in probed and any(map(self.find_route, requests)):
                yield f"the rule {rule} has no probe"
        reached = {(it.request.method, self.find_route(it.request)) for it in probes}
        for path, methods in self.paths.items():
            for method in map(str.upper, methods):
                is_guarded = self.find_route(Request(method, path)) and not UNGUARDED.fullmatch(f"{method} {path}")
                if is_guarded and (method, path) not in reached:
                    yield f"the route {method} {path} has no probe"
        for difference in sorted(self.listed - self.observed):
            yield f"the manual lists a difference that does not occur: {difference}"


def main(binary: str, home: str, service: str, pattern: str = "") -> int:
    checker = Checker(Cloud(binary, home), service)
    probes = [it for it in checker.probes if checker.find_route(it.request) and re.search(pattern, str(it))]
    checker.run_all(probes)
    problems = checker.problems + ([] if pattern else list(checker.find_gaps(probes)))
    rules = set(checker.policy.requests)
    compared = rules & {rule for it in probes if not it.is_unsupported for rule in checker.find_rules(it)}
    different = {name for it in checker.observed for name in fnmatch.filter(compared, it.rule)}
    counts = f"{len(probes) * len(CALLERS)} requests, {len(compared)} of {len(rules)} rules compared"
    print(*problems, f"{service}: {counts}, {len(different)} differ deliberately; {len(problems)} problems", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
