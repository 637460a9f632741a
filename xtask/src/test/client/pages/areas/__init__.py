"""The areas of the console. Each module here is found by itself, and may define:

- `PAGES`, `OPERATOR_PAGES`: the paths for all users, and those for operators only. `{server}` is a key of the sample.
- `populate(cloud, api, sample)`: adds resources with the name `sample["name"]`, and their ids to `sample`.
- `fill(cloud, api, count)`: adds many resources, for a cell with `count` servers.
- `PARTS`: its tasks by name. Each gets a browser of its own, and shares the cell with the others.
"""

import json
from collections.abc import Callable
from importlib import import_module
from pkgutil import iter_modules
from typing import Any

import sample
from cloud import Cloud
from person import Person


def defined(name: str) -> list[Any]:
    modules = [import_module(f"{__name__}.{it.name}") for it in iter_modules(__path__)]
    return [getattr(module, name) for module in modules if hasattr(module, name)]


def parts() -> dict[str, Callable[[Cloud, Person], None]]:
    pairs = [pair for some in defined("PARTS") for pair in some.items()]
    assert len(dict(pairs)) == len(pairs), "two parts have the same name"
    return dict(pairs)


def pages(*, operator: bool = False, empty: bool = False) -> list[str]:
    """`empty`: only those that need no sample."""
    lists = defined("PAGES") + (defined("OPERATOR_PAGES") if operator else [])
    return [path for paths in lists for path in paths if not (empty and "{" in path)]


def populated(cloud: Cloud, key: str, user: str, project: str, names: list[str]) -> sample.Sample:
    """Creates a tenant with one sample per name, once per cell and `key`.

    Returns the first sample, in which `other` is the server of the last.
    """
    saved = cloud.home / f"pages-{key}.json"
    if not saved.exists():
        api = cloud.tenant(user, project)
        samples = [sample.create(api, name, number) for number, name in enumerate(names)]
        for populate in defined("populate"):
            for one in samples:
                populate(cloud, api, one)
        saved.write_text(json.dumps({"other": samples[-1]["server"]} | samples[0] if samples else {}))
    return dict(json.loads(saved.read_text()))
