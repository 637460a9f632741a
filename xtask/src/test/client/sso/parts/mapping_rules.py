"""The rule engine against Keystone's, on its fixtures and on generated mappings."""

import json
import os
from pathlib import Path

from lab import Lab
from processes import run

GENERATED_MAPPINGS = 300


def check(lab: Lab) -> None:
    cell = lab.start_cell()
    cell.mainstay("operator", "add", "admin")
    python = lab.tools / "keystone-tempest/bin/python"
    oracle = Path(__file__).parents[1] / "mapping_oracle.py"
    # The oracle imports modules that the suites share, and `run` clears the environment.
    env = {"PYTHONPATH": os.environ["PYTHONPATH"]}
    token = cell.fetch_admin_token()
    output = run(python, "-B", oracle, cell.url, cell.ca, str(GENERATED_MAPPINGS), env=env, stdin=token)
    print(output)
    counts = json.loads(output)
    assert counts["fixtures"]["equal logins"] == 158
    assert counts["fixtures"]["mappings refused earlier"] == 4
    assert counts["generated"]["equal logins"] >= GENERATED_MAPPINGS
    assert counts["generated"]["equal logins"] + counts["generated"]["equal refusals"] == 5 * GENERATED_MAPPINGS
