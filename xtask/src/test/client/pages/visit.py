"""Arguments: the program, the home of a running cell of five fake nodes, where pictures go, and the parts to run [default: all]."""

import sys
from pathlib import Path

import failover
import scale
import tasks
import layout
from cloud import Cloud
from person import Person

PARTS = {
    "layout": layout.empty_and_populated,
    "tenant": tasks.tenant,
    "passcode": tasks.second_factor,
    "operator": tasks.operator,
    "failover": failover.run,
    "hostile": layout.hostile,
    "scale": scale.run,
}

binary, home, pictures, *wanted = sys.argv[1:]
for name in wanted or PARTS:
    cloud = Cloud(binary, Path(home))
    with Person(cloud, Path(pictures)) as person:
        PARTS[name](cloud, person)
    print(f"{name}: passed", flush=True)
