"""Arguments: the program, the home of a running cell of five fake nodes, where pictures go, and the parts to run [default: all]."""

import sys
from pathlib import Path

import breaks
import crowd
import days
import looks
from cloud import Cloud
from person import Person

PARTS = {
    "looks": looks.nothing_and_three,
    "tenant": days.tenant,
    "passcode": days.second_factor,
    "operator": days.operator,
    "breaks": breaks.run,
    "hostile": looks.hostile,
    "crowd": crowd.run,
}

binary, home, pictures, *wanted = sys.argv[1:]
for name in wanted or PARTS:
    cloud = Cloud(binary, Path(home))
    with Person(cloud, Path(pictures)) as person:
        PARTS[name](cloud, person)
    print(f"{name}: passed", flush=True)
