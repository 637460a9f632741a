"""Runs parts of the suite against a running cell of five fake nodes."""

import argparse
from pathlib import Path

import areas
import failover
import layout
import scale
from cloud import Cloud
from look import SELECTION
from person import Person

# The first part needs an empty cell, and the last one fills it.
PARTS = {
    "layout": layout.empty_and_populated,
    **areas.parts(),
    "failover": failover.run,
    "hostile": layout.hostile,
    "scale": scale.run,
}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("binary")
parser.add_argument("home", type=Path)
parser.add_argument("pictures", type=Path, help="the directory for screenshots and downloads")
parser.add_argument("parts", nargs="*", help=f"{', '.join(PARTS)} [default: all]")
parser.add_argument("--paths", nargs="+", default=[], help="only these pages, as in `/servers/{server}` or `/routers*`")
parser.add_argument("--tours", nargs="+", default=[], help="only these tours, as in `tenant` or `empty-*`")
parser.add_argument("--screens", nargs="+", default=[], help="only these screens, as in `390-dark`")
given = parser.parse_args()
if unknown := [name for name in given.parts if name not in PARTS]:
    parser.error(f"no such parts: {', '.join(unknown)}")
SELECTION.paths, SELECTION.tours, SELECTION.screens = given.paths, given.tours, given.screens

given.pictures.mkdir(parents=True, exist_ok=True)
for name in given.parts or PARTS:
    cloud = Cloud(given.binary, given.home)
    with Person(cloud, given.pictures.resolve()) as person:
        PARTS[name](cloud, person)
    print(f"{name}: passed", flush=True)
