"""Checks of a page's appearance: screenshots, no overflow, no axe violations, no errors, and user text is escaped."""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

from person import Person
from sample import Sample

SCREENS = ("1440-light", "1440-dark", "390-light", "390-dark")
# Both widths and both schemes.
TWO_SCREENS = ("1440-light", "390-dark")
TABLET = 1024
AXE_SOURCE = "crates/openstack/api-console/web/node_modules/axe-core/axe.min.js"
OVERFLOWS = """
    const edge = (it) => it.getBoundingClientRect().right;
    const tables = [...document.querySelectorAll('.card table')].filter((it) => edge(it) > edge(it.closest('.card')) + 1);
    const dialog = [...document.querySelectorAll('dialog[open]')].some((it) => it.scrollWidth > it.clientWidth);
    if (tables.length) return tables[0].ariaLabel;
    return (dialog && 'the dialog') || (document.documentElement.scrollWidth > arguments[0] && 'the page');"""
AXE = "axe.run({iframes: false}).then((it) => arguments[0](it.violations.map((one) => `${one.id}: ${one.nodes[0].html}`)))"
MARKUP = "return document.querySelector(':is(main, dialog, .notices) :is(img:not(h1 > *), script)')?.outerHTML"
ERROR = "return document.querySelector('.note[role=alert].bad')?.innerText"


@dataclass
class Selection:
    """The patterns and screens on the command line. Empty: all."""

    paths: list[str] = field(default_factory=list)
    tours: list[str] = field(default_factory=list)
    screens: list[str] = field(default_factory=list)


SELECTION = Selection()


def is_selected(name: str, patterns: list[str]) -> bool:
    return not patterns or any(fnmatchcase(name, pattern) for pattern in patterns)


def selected(tour_name: str, paths: Iterable[str]) -> list[str]:
    return [it for it in paths if is_selected(tour_name, SELECTION.tours) and is_selected(it, SELECTION.paths)]


@cache
def axe() -> str:
    return (Path(__file__).resolve().parents[5] / AXE_SOURCE).read_text()


def look(me: Person, name: str, screens: tuple[str, ...] = SCREENS, *, has_error: bool = False) -> None:
    """Checks the open page or dialog. Its findings fail the part when that ends, so that one run reports all."""
    me.settles()
    if not me.script("return 'axe' in window"):
        me.driver.execute_cdp_cmd("Runtime.evaluate", {"expression": axe()})
    found = [me.script(MARKUP), not has_error and me.script(ERROR)]
    chosen = SELECTION.screens or screens
    for screen in chosen:
        width, scheme = screen.split("-")
        me.screen(int(width), scheme)
        me.script("document.getAnimations().forEach((it) => it.finish())")
        me.picture(f"{name}-{screen}")
        found.append((wide := me.script(OVERFLOWS, int(width))) and f"at {screen}, {wide} is too wide")
        if screen in (chosen[0], chosen[-1]):
            found += [f"at {screen}, {it}" for it in me.driver.execute_async_script(AXE)]
    if not SELECTION.screens:
        me.screen(TABLET)
        found.append((wide := me.script(OVERFLOWS, TABLET)) and f"at {TABLET}, {wide} is too wide")
    me.findings += [f"{name}: {it}" for it in found if it]
    me.screen(1440)


def tour(
    me: Person,
    name: str,
    log_in: Callable[[], object],
    paths: Iterable[str],
    sample: Sample,
    screens: tuple[str, ...] = SCREENS,
) -> None:
    """Checks the selected ones of `paths`, whose placeholders are keys of `sample`."""
    if chosen := selected(name, paths):
        log_in()
    for path in chosen:
        me.open(path.format_map(sample))
        title = me.script("return document.querySelector('h1').textContent")
        if title.endswith(("not found", "access required")):
            me.findings.append(f"{name}: {path}: {title}")
        look(me, "-".join([name, *(re.findall(r"[a-z0-9]+", path) or ["overview"])]), screens)
