"""The background load: one paced client for each workload and host, so a hanging host stalls only its own."""

import time
import traceback
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from random import Random
from threading import Condition, Thread

from network import HOSTS
from tenants import Tenants

SLOWDOWN_MAX = 10


@dataclass
class Workload:
    step: Callable[[int, Random], object]
    mean_pause_seconds: float


class Clients:
    def __init__(self, tenants: Tenants, seed: int) -> None:
        self.changed = Condition()
        self.is_suspended = False
        self.active_steps = 0
        self.errors: list[str] = []
        workloads = [
            Workload(lambda host, _: tenants.register.update(host), 0.6),
            Workload(tenants.addresses.churn, 1.2),
            Workload(tenants.networks.churn, 1.2),
            Workload(tenants.servers.churn, 6),
            Workload(tenants.deputy.cycle, 6),
            Workload(tenants.groups.create, 3),
            Workload(lambda host, _: tenants.read_secret(host), 3),
        ]
        for number, workload in enumerate(workloads):
            for host in HOSTS:
                Thread(target=self.work, args=[workload, host, Random(f"{seed} {number} {host}")], daemon=True).start()

    def work(self, workload: Workload, host: int, random: Random) -> None:
        durations = deque([0.0], maxlen=2)
        while True:
            # Two slow steps in a row show a loaded machine, which gets fewer requests. One shows only a fault.
            time.sleep(random.uniform(0, 2 * workload.mean_pause_seconds) * min(1 + 4 * min(durations), SLOWDOWN_MAX))
            with self.changed:
                self.changed.wait_for(lambda: not self.is_suspended)
                self.active_steps += 1
            start = time.monotonic()
            try:
                workload.step(host, random)
            except Exception:
                self.errors.append(traceback.format_exc())
            durations.append(time.monotonic() - start)
            with self.changed:
                self.active_steps -= 1
                self.changed.notify_all()

    def stop(self) -> None:
        """Returns when every request has ended."""
        with self.changed:
            self.is_suspended = True
            self.changed.wait_for(lambda: self.active_steps == 0)

    @contextmanager
    def suspend(self) -> Iterator[None]:
        self.stop()
        yield
        with self.changed:
            self.is_suspended = False
            self.changed.notify_all()
