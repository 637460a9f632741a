"""The contract of a request at a microversion, from the routers of Nova and Cinder and from Tempest's clients.

No service is started. The schemas and statuses are read from the decorators of the handlers.
"""

import contextlib
import dataclasses
import functools
import importlib
import inspect
import json
import pkgutil
import re
import types
from collections.abc import Callable, Iterable, Iterator
from typing import Any
from unittest import mock

Version = tuple[int, int]
# A JSON object, such as a schema or a body.
Json = dict[str, Any]
Handler = Callable[..., object]
# A handler of Cinder, with its first and last microversion.
Variant = tuple[Handler, object, object]

# The query parameters for which Tempest has another schema.
FLAGS = ("detail", "usage")
# Tempest rejects a body if its schema has none.
NO_BODY = {"type": "null"}


@dataclasses.dataclass
class Contract:
    """The original's declarations for one request. `None`: it declares nothing."""

    status: int | None
    body: Json | None = None
    query: Json | None = None
    response: Json | None = None


def text(version: Version) -> str:
    return f"{version[0]}.{version[1]}"


def is_within(version: Version, least: str | None, most: str | None) -> bool:
    def parse(words: str) -> tuple[int, ...]:
        return tuple(map(int, words.split(".")))

    return (not least or parse(least) <= version) and (not most or version <= parse(most))


def best_match(templates: Iterable[str], path: str) -> str | None:
    """The template that matches `path` with the fewest variables."""
    parts = path.split("?")[0].split("/")

    def matches(template: str) -> bool:
        own = template.split("/")
        return (
            "?" not in template
            and len(own) == len(parts)
            and all(a == b or a.startswith("{") for a, b in zip(own, parts, strict=True))
        )

    return min(filter(matches, templates), key=lambda template: template.count("{"), default=None)


@functools.cache
def decorators(handler: Handler) -> list[dict[str, Any]]:
    """The arguments of each decorator of a handler, outermost first."""
    cells = zip(handler.__code__.co_freevars, handler.__closure__ or (), strict=True)
    own = {name: cell.cell_contents for name, cell in cells}
    return [own, *decorators(handler.__wrapped__)] if hasattr(handler, "__wrapped__") else []


def declared(handler: Handler, name: str, version: Version) -> Json | None:
    """The schema that a decorator with the argument `name` declares for `version`."""
    applying = (
        it for it in decorators(handler) if name in it and is_within(version, it["min_version"], it["max_version"])
    )
    return next((it[name] for it in applying), None)


@functools.cache
def implicit_status(handler: Handler) -> int | None:
    """The status of a handler of Nova that declares none. If it builds its own response, only Tempest has the status."""
    return None if "status_int" in inspect.getsource(handler) else 200


class Nova:
    def __init__(self) -> None:
        from nova import objects

        objects.register_all()
        from nova.api.openstack import api_version_request
        from nova.api.openstack.compute import routes
        from nova.api.validation import validators

        self.routes = {path: methods for path, methods in routes.ROUTE_LIST if isinstance(methods, dict)}
        self.version, self.validators = api_version_request.APIVersionRequest, validators

    def validator(self, schema: Json) -> Any:
        return self.validators._SchemaValidator(schema).validator

    def requests(self) -> list[tuple[str, str]]:
        """The method and the path of each route."""
        return [(method, path) for path, methods in self.routes.items() for method in methods]

    @functools.cache  # noqa: B019  The only instance lives as long as the process.
    def handlers(self, method: str, path: str) -> dict[str | None, Handler]:
        """The handlers of a route by action, or its only handler under `None`."""
        entry = self.routes.get(best_match(self.routes, path), {}).get(method)
        if not entry:
            return {}
        (main, others), name = entry[0].args, entry[1]
        if hasattr(main, name):
            return {None: getattr(main, name)}
        actions = {key: getattr(it, own) for it in [main, *others] for key, own in it.wsgi_actions.items()}
        return actions if name == "action" else {None: actions[name]}

    def contract(self, method: str, path: str, action: str | None, version: Version) -> Contract | None:
        handler = self.handlers(method, path).get(action)
        if not handler or getattr(handler, "removed", False):
            return None
        if not is_within(version, getattr(handler, "min_version", None), getattr(handler, "max_version", None)):
            return None
        request = types.SimpleNamespace(api_version_request=self.version(text(version)))
        status = handler.wsgi_codes(request) if hasattr(handler, "wsgi_codes") else implicit_status(handler)
        names = ("request_body_schema", "request_query_schema", "response_body_schema")
        return Contract(status, *(declared(handler, name, version) for name in names))


class Cinder:
    def __init__(self) -> None:
        from cinder import objects

        objects.register_all()
        from cinder import rpc
        from cinder.api.openstack import api_version_request
        from cinder.api.v3 import router
        from cinder.api.validation import validators

        # The controllers would connect to the database and the message bus.
        with mock.patch.object(rpc.RPCAPI, "__init__", return_value=None), mock.patch("cinder.db.api.get_engine"):
            self.map = router.APIRouter().map
        self.version, self.validators = api_version_request.APIVersionRequest, validators

    def validator(self, schema: Json) -> Any:
        return self.validators._SchemaValidator(schema).validator

    def requests(self) -> list[tuple[str, str]]:
        routes = [it for it in self.map.matchlist if it.conditions and not re.search("project_id|format", it.routepath)]
        paths = [(it.conditions["method"], re.sub(r":\(?(\w+)\)?", r"{\1}", it.routepath)) for it in routes]
        return [(methods if isinstance(methods, str) else methods[0], path) for methods, path in paths]

    @functools.cache  # noqa: B019  The only instance lives as long as the process.
    def handlers(self, method: str, path: str) -> dict[str | None, list[Variant]]:
        """As for Nova, but each handler is a list of its variants, with their first and last microversion."""
        found = self.map.match(path.split("?")[0], {"REQUEST_METHOD": method})
        if not found:
            return {}
        resource, name = found["controller"], found["action"]

        def variants(handler: Handler) -> list[Variant]:
            if handler.__name__ == "version_select" or not inspect.ismethod(handler):
                chosen = inspect.getclosurevars(handler).nonlocals
                return [
                    (it.func, it.start_version, it.end_version)
                    for it in chosen["self"].versioned_methods[chosen["key"]]
                ]
            return [(handler.__func__, self.version(), self.version())]

        if hasattr(resource.controller, name):
            return {None: variants(getattr(resource.controller, name))}
        actions = {key: variants(handler) for key, handler in resource.wsgi_actions.items()}
        if name == "action":
            return {key: handler for key, handler in actions.items() if key not in ("create", "update", "delete")}
        return {None: actions[name]} if name in actions else {}

    def contract(self, method: str, path: str, action: str | None, version: Version) -> Contract | None:
        for handler, least, most in self.handlers(method, path).get(action, []):
            if self.version(text(version)).matches(least, most):
                # Other handlers set their status when they respond. Tempest has those.
                return Contract(getattr(handler, "wsgi_code", None), declared(handler, "request_body_schema", version))
        return None


class Tempest:
    """The responses that Tempest's clients expect. Each client method is called with a stub for its transport."""

    def __init__(self, package: str, base: str, variable: str) -> None:
        root = importlib.import_module(package)
        names = [it.name for it in pkgutil.iter_modules(root.__path__) if it.name.endswith("_client")]
        modules = [importlib.import_module(f"{package}.{name}") for name in names]
        classes = {it for module in modules for it in vars(module).values() if inspect.isclass(it)}
        self.clients = sorted((it for it in classes if it.__module__.startswith(package)), key=lambda it: it.__name__)
        self.package, self.base, self.variable = package, importlib.import_module(base), variable

    def expectation(self, method: str, path: str, action: str | None, version: Version) -> Json | None:
        """A dictionary with `status_code`, and possibly `response_body` and `response_header`."""
        routes = self.routes(version).get((method, action), {})
        found = best_match(routes, path)
        if found is None:
            return None
        return routes.get(
            next((f"{found}?{flag}" for flag in FLAGS if f"{flag}=true" in path and f"{found}?{flag}" in routes), found)
        )

    @functools.cache  # noqa: B019  The only instance lives as long as the process.
    def routes(self, version: Version) -> dict[tuple[str, str | None], dict[str, Json]]:
        setattr(self.base, self.variable, text(version))
        routes: dict[tuple[str, str | None], dict[str, Json]] = {}
        for client in self.clients:
            for name, function in inspect.getmembers(client, inspect.isfunction):
                if function.__module__.startswith(self.package) and not name.startswith(("_", "is_", "wait_")):
                    for method, path, action, expected in self.observe(client, function):
                        known = routes.setdefault((method, action), {})
                        if known.get(path, {}).get("response_body", NO_BODY) is NO_BODY:
                            known[path] = expected
        return routes

    @staticmethod
    def observe(client_class: type, function: Handler) -> Iterator[list[Any]]:
        parameters = list(inspect.signature(function).parameters.values())[1:]
        required = {
            it.name: "{}" for it in parameters if it.default is it.empty and it.kind is it.POSITIONAL_OR_KEYWORD
        }
        flags: list[Json] = [{it.name: True} for it in parameters if it.name in FLAGS]
        flags += [{"params": {"usage": True}}] if function.__name__ == "show_quota_set" else []
        for more in [{}, *flags]:
            seen = Tempest.record_call(client_class, function, required | more)
            if len(seen) == 4:
                yield seen

    @staticmethod
    def record_call(client_class: type, function: Handler, arguments: Json) -> list[Any]:
        """The method, path and action of each request that `function` sends, and the response that it expects."""
        client: Any = object.__new__(client_class)
        seen: list[Any] = []

        def request(
            method: str,
            url: str,
            _extra: bool = False,
            _headers: object = None,
            body: Any = None,
            *_: object,
            **__: object,
        ) -> tuple[types.SimpleNamespace, str]:
            path = "/" + re.sub(r"%7B%7D", "{}", url.split("?")[0]).strip("/")
            action = next(iter(json.loads(body))) if path.endswith("/action") else None
            seen.extend([method, path + "".join(f"?{flag}" for flag in FLAGS if f"{flag}=True" in url), action])
            return types.SimpleNamespace(status=200), "{}"

        vars(client).update(request=request, enable_instance_password=True, ssh_key_type="rsa", service_token=None)
        client.validate_response = lambda schema, *_: seen.append({"response_body": NO_BODY, **schema})
        client.expected_success = lambda codes, _: seen.append(
            {"status_code": codes if isinstance(codes, list) else [codes]}
        )
        # The method may need real arguments, or read the stub's empty response.
        with contextlib.suppress(AttributeError, KeyError, TypeError, ValueError):
            function(client, **arguments)
        return seen
