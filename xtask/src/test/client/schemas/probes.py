"""Variants of a valid request: one for each property of the original's schema, and for each kind of its values."""

import copy
import functools
import operator
from collections.abc import Iterator
from typing import Any

from cases import ABSENT, ITEMS, REFUSED_VALUES, SAMPLES, Together
from originals import Json

# A property's path: names, and 0 for the items of a list.
Path = tuple[str | int, ...]

# The values that are tried for each property. The original's schema decides which of them count.
GENERATED: list[object] = [None, True, False, "no", "", 0, "0", 1, "1", 1.5, "t" * 60, "t" * 255, {}, []]
ENUM_VALUES_MAX = 12
UNKNOWN_MEMBER = "unknown_member"


def name(path: Path) -> str:
    return ".".join(part for part in path if isinstance(part, str))


def alternatives(schema: Json) -> Iterator[Json]:
    yield schema
    for keyword in ("oneOf", "anyOf", "allOf"):
        for one in schema.get(keyword, []):
            yield from alternatives(one)


def children(schema: Json) -> Iterator[tuple[str | int, Json]]:
    for one in alternatives(schema):
        # A few of Cinder's schemas have keywords among their properties.
        yield from ((key, it) for key, it in one.get("properties", {}).items() if isinstance(it, dict))
        for items in [one.get("items"), *one.get("prefixItems", [])]:
            if isinstance(items, dict):
                yield 0, items


def properties(schema: Json, path: Path = ()) -> Iterator[tuple[Path, Json]]:
    """Every property and list item, at any depth."""
    for key, child in children(schema):
        yield (*path, key), child
        yield from properties(child, (*path, key))


def open_objects(schema: Json) -> Iterator[Path]:
    """The objects that name their properties, and accept others too."""
    for path, child in [((), schema), *properties(schema)]:
        if child.get("properties") and child.get("additionalProperties", True) is True:
            yield path


def conform(body: Any, schema: Json | None) -> Any:
    """`body` without the properties that `schema` forbids."""
    if not isinstance(body, dict) or not schema:
        return body
    known = dict(children(schema))
    is_closed = schema.get("additionalProperties") is False and "patternProperties" not in schema
    return {key: conform(value, known.get(key)) for key, value in body.items() if key in known or not is_closed}


def is_declared(schema: Json, path: Path) -> bool:
    """Whether Mainstay's `schema` names the property, or leaves the content of one of its parents to the handler."""
    found = [child for key, child in children(schema) if key == path[0]]
    if not found:
        return not any(one.get("properties") for one in alternatives(schema))
    return len(path) == 1 or any(is_declared(child, path[1:]) for child in found)


def samples(path: Path) -> list[Any] | None:
    endings = sorted(
        (it for it in SAMPLES if f"^{name(path)}".endswith((f"^{it}", "." + it.lstrip(".")))), key=len, reverse=True
    )
    return SAMPLES[endings[0]] if endings else None


def may_be_refused(path: Path, value: object) -> bool:
    """Whether the refusal of a property in the API reference covers `value`."""
    listed = [values for ending, values in REFUSED_VALUES.items() if f".{name(path)}".endswith(f".{ending}")]
    return value is not None and (not listed or value in listed[0])


def names_in(body: Any, path: Path = ()) -> Iterator[str]:
    """The name of each property that `body` has."""
    yield name(path)
    for key, value in (
        body.items() if isinstance(body, dict) else [(0, it) for it in body] if isinstance(body, list) else []
    ):
        yield from names_in(value, (*path, key))


def query_values(parameter: str, marker: str) -> list[str]:
    """The candidates for the value of a query parameter."""
    if parameter == "marker":
        return [marker] if marker else []
    return SAMPLES.get(
        f"?{parameter}", [it for it in samples((parameter,)) or [] if isinstance(it, str)] + ["1", "true"]
    )


def is_reference(body: Any, path: Path) -> bool:
    """Whether `body` names a fixture at `path`."""
    try:
        value = functools.reduce(operator.getitem, path, body)
    except LookupError, TypeError:
        return False
    return isinstance(value, str) and value.startswith("{") and value != "{unique}"


def values(path: Path, schema: Json, base: Any) -> list[Any]:
    """The values to try for a property of the request `base`."""
    if is_reference(base, path):
        return []
    if (given := samples(path)) is not None:
        # The samples of a list include its items. An empty schema accepts null, which says nothing about the handler.
        return [] if path[-1] == 0 else [None, *given] if schema else given
    if not schema:
        return [None, {}]
    listed = [value for one in alternatives(schema) for value in one.get("enum", [])]
    if 0 < len(listed) <= ENUM_VALUES_MAX:
        return [None, *listed]
    # An object or a list is covered by its content.
    return [None] if any(children(schema)) else GENERATED


def replaced(body: Any, path: Path, value: object) -> Any:
    """A copy of `body` with `value` at `path`. Missing parents are created."""
    if not path:
        return copy.deepcopy(value)
    if path[0] == 0:
        return [replaced(body[0] if isinstance(body, list) and body else None, path[1:], value)]
    parent = body if isinstance(body, dict) else {}
    if len(path) == 1 and isinstance(value, Together):
        merged = {**parent, **value.siblings, path[0]: value.value}
        return {key: it for key, it in merged.items() if it is not ABSENT}
    return {**parent, path[0]: replaced(parent.get(path[0], [ITEMS.get(path[0])]), path[1:], value)}
