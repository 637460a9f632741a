"""Finds tests by name. Tempest reads its configuration during these imports."""

import re
import unittest
from collections import defaultdict
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name, walk_packages
from types import ModuleType
from typing import NamedTuple


class Selection(NamedTuple):
    case: type
    names: list[str]


def read_lines(file: Path) -> list[str]:
    return [line for line in file.read_text().splitlines() if line and not line.startswith("#")]


def find_tests(name: str) -> Iterator[Selection]:
    """The tests of a package or a module, or a single test."""
    named = resolve_name(name)
    if not isinstance(named, ModuleType):
        class_name, _, method = name.rpartition(".")
        yield Selection(resolve_name(class_name), [method])
        return
    below = [found.name for found in walk_packages(getattr(named, "__path__", []), f"{name}.")]
    for module in [name, *below]:
        if not module.rpartition(".")[2].startswith("test"):
            continue
        for case in vars(import_module(module)).values():
            if isinstance(case, type) and issubclass(case, unittest.TestCase) and case.__module__ == module:
                yield Selection(case, list(unittest.defaultTestLoader.getTestCaseNames(case)))


def select(names: list[str], pattern: str) -> list[Selection]:
    """The classes with tests that match `pattern`, the largest first."""
    by_class: defaultdict[type, list[str]] = defaultdict(list)
    for name in names:
        for found in find_tests(name):
            by_class[found.case] += [it for it in found.names if re.search(pattern, f"{found.case.__name__}.{it}")]
    selected = [Selection(case, methods) for case, methods in by_class.items() if methods]
    return sorted(selected, key=lambda it: -len(it.names))
