"""Injects faults into a cluster under load, and checks the history of its clients. It uses the etcd in PATH."""

import argparse
import signal
import sys
import time
import traceback
from collections import Counter
from pathlib import Path
from random import Random

import history
from checker import Invariant, check
from cluster import Cluster
from faults import FAULTS
from lab import Lab, await_true
from part_suite import enable_loopback
from processes import run
from resources import Collection

VIOLATIONS_SHOWN = 3


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("findings", type=Path, help="a new directory for homes, logs and the history")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--faults", type=int, help="their number; by default each kind once")
    parser.add_argument("--only", nargs="+", choices=FAULTS, help="these kinds; the counters are then not checked")
    return parser.parse_args()


def plan_faults(kinds: list[str], count: int, random: Random) -> list[str]:
    """Each kind occurs once before any is repeated."""
    return [kind for _ in range(0, count, len(kinds)) for kind in random.sample(kinds, len(kinds))][:count]


class Run:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.failures: list[str] = []
        # The name of each phase, by its start.
        self.phases = {0.0: "the start"}

    def inject(self, faults: list[str], seed: int) -> None:
        for number, name in enumerate(faults, 1):
            start = time.monotonic()
            self.phases[start] = f"fault {number}, {name}"
            print(f"{time.strftime('%T', time.gmtime())} {self.phases[start]}", end="", flush=True)
            # The number of draws in a fault depends on timing, and must not affect the next one.
            self.lab.random.seed(f"{seed} {number}")
            FAULTS[name](self.lab)
            self.lab.recover()
            print(f": {time.monotonic() - start:.1f} s")
            self.check_exits()

    def check_exits(self) -> None:
        for service in self.lab.cluster.services:
            while service.exits:
                self.failures.append(service.exits.pop())

    def refill(self, collection: Collection) -> None:
        """A leaked unit would leave the collection below its limit."""

        def is_full() -> bool:
            collection.create(1, self.lab.random)
            return len(collection.read(1).resources) >= (collection.limit or 0)

        self.lab.clear(collection)
        await_true(f"{collection.limit} {collection.key}", is_full)
        self.lab.clear(collection)

    def audit(self) -> None:
        self.phases[time.monotonic()] = "the end"
        self.lab.clients.stop()
        for collection in self.lab.tenants.collections:
            self.refill(collection)
        # Never repeated: a process reloads a view in which the audit has found a difference.
        for command in ("audit", "quorum check"):
            done = self.lab.cluster.attempt(*command.split())
            if done.returncode:
                self.failures.append(f"mainstay {command}: {done.stdout}{done.stderr}")
        self.check_exits()

    def check_history(self) -> None:
        operations = self.lab.api.history
        history.save(operations, self.lab.cluster.dir / "history.jsonl")
        for action in history.Action:
            outcomes = Counter(it.outcome for it in operations if it.action is action)
            print(f"{action}: {', '.join(f'{outcomes[outcome]} {outcome}' for outcome in history.Outcome)}")
        violations = check(
            operations, {it.key: it.limit for it in self.lab.tenants.collections if it.limit is not None}
        )
        for invariant in Invariant:
            found = [it for it in violations if it.invariant is invariant]
            print(f"{invariant}: {f'VIOLATED {len(found)} times' if found else 'holds'}")
            shown: Counter[str] = Counter()
            for violation in found:
                operation = violation.operation
                phase = self.phases[max(start for start in self.phases if start <= operation.end)]
                shown[phase] += 1
                if shown[phase] <= VIOLATIONS_SHOWN:
                    self.failures.append(f"{invariant}: in {phase}: {operation.summary}: {violation.detail}")

    def check_logs(self) -> None:
        self.failures += self.lab.clients.errors
        for service in self.lab.cluster.services:
            if b"panicked" in service.log.read_bytes():
                self.failures.append(f"{service.log} has a panic")

    def check_counters(self, must_reach_all: bool) -> None:
        counts = self.lab.count_events()
        print("engine:", ", ".join(f"{count} {event}" for event, count in counts.items()))
        # A binary without the counters must fail too.
        missed = [event for event in sorted({"commit", *counts}) if not counts[event]]
        if missed and must_reach_all:
            self.failures.append(f"the engine has not counted: {', '.join(missed)}")


def main() -> None:
    options = parse_options()
    enable_loopback()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options.findings.mkdir(parents=True)
    kinds = options.only or list(FAULTS)
    faults = plan_faults(kinds, options.faults or len(kinds), Random(options.seed))
    print(f"{len(faults)} faults with seed {options.seed}; {run('etcd', '--version').splitlines()[0]}")
    cluster = Cluster(options.binary.resolve(), options.findings.resolve())
    try:
        cluster.create()
        current = Run(Lab(cluster, options.seed))
        try:
            current.inject(faults, options.seed)
            current.audit()
        except Exception, KeyboardInterrupt:
            # The history may explain why the cell is stuck.
            print(": aborted")
            current.failures.append(traceback.format_exc())
        current.lab.clients.stop()
        current.check_counters(must_reach_all=not options.only)
    finally:
        cluster.kill()
    current.check_history()
    current.check_logs()
    if current.failures:
        sys.exit("\n".join([*current.failures, f"failed; the logs and the history are in {options.findings}"]))


if __name__ == "__main__":
    main()
