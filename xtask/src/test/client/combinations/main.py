"""Seeded random walks of two tenants and an operator through resources, server states, deletions and undos."""

import argparse
import json
import shutil
import sys
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import astuple, dataclass
from functools import partial
from pathlib import Path
from random import Random

import actions
import guests
from cell_lab import CellLab
from hosts import NODES, Host
from kinds import KINDS
from lab import Lab
from part_suite import enable_loopback
from processes import attempt
from turn import Step
from walk import Coverage, Walk
from web import Certificates

# Each walk has a new cell, which bounds the steps that a finding can depend on.
WALK_STEPS = 250


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("findings", type=Path, help="a new directory for homes, logs and failing steps")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--steps", type=int, default=WALK_STEPS)
    parser.add_argument("--driver", choices=["fake", "qemu"], default="fake")
    parser.add_argument("--shrink", type=int, default=30, help="the most repetitions of a failing walk")
    parser.add_argument("--replay", type=Path, help="the steps of a finding, instead of a random walk")
    return parser.parse_args()


@dataclass
class Finding:
    text: str
    steps: list[Step]

    @property
    def invariant(self) -> str:
        return self.text.partition(":")[0]


class Suite:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.dir: Path = options.findings.resolve()
        self.dir.mkdir(parents=True)
        self.certificates = Certificates(self.dir)
        self.certificates.create()
        self.disk = guests.build_disk(self.dir)
        self.coverage = Coverage()
        self.cells = 0

    def run(self, choose: Callable[[Walk], Iterable[Step]]) -> Finding | None:
        self.cells += 1
        name = f"cell-{self.cells}"
        binary = self.options.binary.resolve()
        with ExitStack() as cleanup, (self.dir / f"{name}.steps").open("w", buffering=1) as log:
            # Guests outlive their cell.
            cleanup.callback(attempt, binary, "down", "--home", self.dir / name)
            programs = CellLab(binary, self.dir, self.dir, self.certificates, cleanup)
            cell = programs.start_cell(name, 0, self.options.driver)
            hosts = [Host(cell, node, self.options.driver) for node in NODES]
            for host in hosts:
                cleanup.callback(host.stop_agent)
            walk = Walk(Lab(cell, hosts, self.disk), self.coverage, has_guests=self.options.driver == "qemu")
            try:
                for step in choose(walk):
                    print(astuple(step), walk.run(step), file=log)
            except AssertionError as error:
                return Finding(f"{error} (in {name})", walk.steps)
        shutil.rmtree(cell.home)
        return None

    def replay(self, steps: list[Step]) -> Finding | None:
        return self.run(lambda _: steps)

    def shrink(self, finding: Finding) -> Finding:
        """Omits ever smaller runs of steps, as long as the same invariant breaks."""
        length = len(finding.steps) // 2
        start = 0
        for _ in range(self.options.shrink):
            if start + length >= len(finding.steps):
                length //= 2
                start = 0
            if not length:
                break
            smaller = self.replay(finding.steps[:start] + finding.steps[start + length :])
            if smaller and smaller.invariant == finding.invariant:
                finding = smaller
            else:
                start += length
        return finding

    def report_coverage(self) -> None:
        missed = {
            state: [it for it in actions.ALLOWED if not self.coverage.reached[state, it]] for state in actions.STATUSES
        }
        total = len(actions.STATUSES) * len(actions.ALLOWED)
        print(f"reached {total - sum(map(len, missed.values()))} of {total} pairs of state and action; never reached:")
        for state, names in missed.items():
            print(f"  {state}: {'all' if len(names) == len(actions.ALLOWED) else '; '.join(names) or 'none'}")
        print(
            "kinds that were never created:",
            ", ".join(it for it in KINDS if not self.coverage.reached[it, "create"]) or "none",
        )


def main() -> None:
    options = parse_options()
    enable_loopback()
    suite = Suite(options)
    if options.replay:
        finding = suite.replay([Step(*fields) for fields in json.loads(options.replay.read_text())])
        sys.exit(finding.text if finding else 0)
    failures = 0
    for done in range(0, options.steps, WALK_STEPS):
        count = min(WALK_STEPS, options.steps - done)
        finding = suite.run(partial(Walk.choose_steps, random=Random(f"{options.seed} {done}"), count=count))
        print(f"seed {options.seed}, steps {done + 1} to {done + count}: {finding.text if finding else 'passed'}")
        if finding:
            failures += 1
            steps = suite.shrink(finding).steps
            file = suite.dir / f"finding-{failures}.json"
            file.write_text(json.dumps([astuple(step) for step in steps]))
            print(f"{len(steps)} steps repeat it: --replay {file}")
    suite.report_coverage()
    sys.exit(f"{failures} walks have failed" if failures else 0)


if __name__ == "__main__":
    main()
