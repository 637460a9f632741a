"""Seeded random walks of two tenants and an operator through resources, server states, deletions and undos."""

import argparse
import itertools
import json
import shutil
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import astuple, dataclass
from functools import partial
from pathlib import Path
from random import Random

import actions
import guests
import takeover
from cell_lab import Cell, CellLab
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
    parser.add_argument("--jobs", type=int, default=1, help="the walks that run at the same time")
    parser.add_argument("--driver", choices=["fake", "qemu"], default="fake")
    parser.add_argument("--shrink", type=int, default=30, help="the most repetitions of a failing walk")
    parser.add_argument("--takeover", action="store_true", help="first take a project over from another cell")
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
        # One for each job, so that a job's steps do not depend on the speed of the others.
        self.coverages = [Coverage() for _ in range(options.jobs)]
        self.cells = itertools.count(1)

    def start_cell(self, cleanup: ExitStack, name: str, nodes: int) -> Cell:
        binary = self.options.binary.resolve()
        # Guests outlive their cell.
        cleanup.callback(attempt, binary, "dev", "down", "--home", self.dir / name)
        programs = CellLab(binary, self.dir, self.dir, self.certificates, cleanup)
        return programs.start_cell(name, nodes, self.options.driver)

    def start_lab(self, cleanup: ExitStack, name: str) -> Lab:
        cell = self.start_cell(cleanup, name, 0)
        hosts = [Host(cell, node, self.options.driver) for node in NODES]
        for host in hosts:
            cleanup.callback(host.stop_agent)
        return Lab(cell, hosts, self.disk)

    def take_over(self) -> None:
        with ExitStack() as cleanup:
            source = self.start_lab(cleanup, "source")
            count = takeover.take_over(source, self.start_cell(cleanup, "destination", len(NODES)))
        print(f"takeover: {count} resources are unchanged")

    def run(self, choose: Callable[[Walk], Iterable[Step]], coverage: Coverage) -> Finding | None:
        name = f"cell-{next(self.cells)}"
        with ExitStack() as cleanup, (self.dir / f"{name}.steps").open("w", buffering=1) as log:
            walk = Walk(self.start_lab(cleanup, name), coverage, has_guests=self.options.driver == "qemu")
            try:
                for step in choose(walk):
                    print(astuple(step), walk.run(step), file=log)
            except AssertionError as error:
                return Finding(f"{error} (in {name})", walk.steps)
        shutil.rmtree(self.dir / name)
        return None

    def replay(self, steps: list[Step]) -> Finding | None:
        return self.run(lambda _: steps, Coverage())

    def run_job(self, job: int) -> int:
        """Runs the job's share of the walks. Returns how many have failed."""
        options = self.options
        failures = 0
        for done in range(job * WALK_STEPS, options.steps, options.jobs * WALK_STEPS):
            count = min(WALK_STEPS, options.steps - done)
            choose = partial(Walk.choose_steps, random=Random(f"{options.seed} {done}"), count=count)
            finding = self.run(choose, self.coverages[job])
            print(f"seed {options.seed}, steps {done + 1} to {done + count}: {finding.text if finding else 'passed'}")
            if finding:
                failures += 1
                steps = self.shrink(finding).steps
                file = self.dir / f"finding-{done + 1}.json"
                file.write_text(json.dumps([astuple(step) for step in steps]))
                print(f"{len(steps)} steps repeat it: --replay {file}")
        return failures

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
        reached: Counter[tuple[str, str]] = sum((it.reached for it in self.coverages), Counter())
        missed = {state: [it for it in actions.ALLOWED if not reached[state, it]] for state in actions.STATUSES}
        total = len(actions.STATUSES) * len(actions.ALLOWED)
        print(f"reached {total - sum(map(len, missed.values()))} of {total} pairs of state and action; never reached:")
        for state, names in missed.items():
            print(f"  {state}: {'all' if len(names) == len(actions.ALLOWED) else '; '.join(names) or 'none'}")
        print(
            "kinds that were never created:",
            ", ".join(it for it in KINDS if not reached[it, "create"]) or "none",
        )


def main() -> None:
    options = parse_options()
    enable_loopback()
    suite = Suite(options)
    if options.replay:
        finding = suite.replay([Step(*fields) for fields in json.loads(options.replay.read_text())])
        sys.exit(finding.text if finding else 0)
    if options.takeover:
        suite.take_over()
    with ThreadPoolExecutor(options.jobs) as pool:
        failures = sum(pool.map(suite.run_job, range(options.jobs)))
    suite.report_coverage()
    sys.exit(f"{failures} walks have failed" if failures else 0)


if __name__ == "__main__":
    main()
