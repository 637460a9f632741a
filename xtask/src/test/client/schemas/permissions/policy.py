"""The originals' default rules, the requests that they document, and their evaluation by oslo.policy."""

import dataclasses
import functools
import importlib
import re

from oslo_config import cfg
from oslo_policy import policy

from originals import Json, best_match

MODULES = {
    "compute": "nova.policies",
    "network": "neutron.conf.policies",
    "volume": "cinder.policies",
    "image": "glance.policies",
}
# Probes and the manual omit these prefixes of rules.
PREFIXES = re.compile("^(os_compute_api|volume_extension):")
# Requests that a rule's documentation misspells.
CORRECTIONS = {
    "GET /os-hypervisors/details": "GET /os-hypervisors/detail",
    "GET /os-quota-sets/{}/default": "GET /os-quota-sets/{}/defaults",
    "GET /volume_transfers": "GET /volume-transfers",
    "POST /volume_transfers": "POST /volume-transfers",
    "PUT /types": "PUT /types/{}",
    "DELETE /types": "DELETE /types/{}",
    "PUT /volumes": "PUT /volumes/{}",
    "POST /snapshots/{}/action update_snapshot_status": "POST /snapshots/{}/action os-update_snapshot_status",
}
# Rules that never decide a request.
INERT = {
    # It selects the candidate cells of a resize.
    "compute:servers:resize:cross_cell",
    # The attribute lacks `enforce_policy`.
    "create_subnet:service_types",
    "update_subnet:service_types",
    # Cinder checks it with an elevated context.
    "volume:update_volume_admin_metadata",
}


class FieldCheck(policy.Check):  # type: ignore[misc]
    """Neutron's `field:RESOURCE:NAME=VALUE`. Its own class needs a database."""

    def __call__(self, target: Json, _credentials: Json, _enforcer: object) -> bool:
        name, value = self.match.split(":", 1)[1].split("=")
        pattern = value[1:] if value.startswith("~") else re.escape(value) + "$"
        return bool(re.match(pattern, str(target.get(name))))


policy.register("field", FieldCheck)


@dataclasses.dataclass(frozen=True)
class Request:
    method: str
    path: str
    action: str | None = None


def parse_operation(operation: Json) -> Request:
    path = re.sub(r"^/v2|\?.*|/$|[()]", "", re.sub("{.*?}", "{}", operation["path"]))
    if path.startswith("/qos/alias_"):
        # Neutron serves them with hyphens.
        path = path.replace("_", "-")
    line = f"{operation['method']} {path}"
    return Request(*CORRECTIONS.get(line, line).split())


class Policy:
    """One service's defaults, without its deprecated rules."""

    def __init__(self, service: str) -> None:
        defaults = list(importlib.import_module(MODULES[service]).list_rules())
        checks = {it.name: it.check_str for it in defaults}
        self.enforcer = policy.Enforcer(cfg.ConfigOpts(), rules=policy.Rules.from_dict(checks), use_conf=False)
        self.full_names = {PREFIXES.sub("", name): name for name in checks}
        # Rules without operations are the building blocks of the others.
        self.requests = {
            PREFIXES.sub("", it.name): [parse_operation(operation) for operation in it.operations]
            for it in defaults
            if getattr(it, "operations", None) and it.name not in INERT
        }

    def find_rules(self, request: Request) -> list[str]:
        """The rules that document `request`."""
        paths = {it.path for all in self.requests.values() for it in all if it.method == request.method}
        documented = dataclasses.replace(request, path=best_match(paths, request.path) or "")
        return [name for name, requests in self.requests.items() if documented in requests]

    def allows(self, rule: str, target: Json, credentials: Json) -> bool:
        return bool(self.enforcer.enforce(self.full_names[rule], target, credentials))


load_policy = functools.cache(Policy)
