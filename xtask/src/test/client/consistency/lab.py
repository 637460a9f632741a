"""The state of a run, and the steps that its faults share."""

import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from random import Random

from api import Api
from clients import Clients
from cluster import PATIENCE_SECONDS, Cluster
from network import HOSTS
from processes import wait_for
from resources import Collection
from tenants import Tenants

ENGINE_EVENT = re.compile(r'mainstay_etcd_engine_events_total\{event="(\w+)"\}')
VIEW_RELOADS = 'mainstay_view_reloads_total{cause="gap"}'
# How often a fault is repeated to reach a path of the engine.
ROUNDS_MAX = 12


def await_true(description: str, probe: Callable[[], object]) -> None:
    wait_for(description, probe, PATIENCE_SECONDS)


def run_together(*tasks: Callable[[], object]) -> None:
    with ThreadPoolExecutor(len(tasks) or 1) as pool:
        for future in [pool.submit(task) for task in tasks]:
            future.result()


class Lab:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster = cluster
        self.api = Api(cluster.home(1) / "pki/authority.crt")
        self.tenants = Tenants(cluster, self.api)
        self.clients = Clients(self.tenants, seed)
        self.random = Random(seed)

    def pick_host(self, but: int | None = None) -> int:
        return self.random.choice([host for host in HOSTS if host != but])

    def pick_member(self) -> int:
        """The leader in two of three cases."""
        return self.random.choice([self.pick_host(), self.cluster.find_leader()])

    def linger(self) -> None:
        """The durations lie on both sides of an election, and of the deadlines of a call, a commit and a request."""
        time.sleep(self.random.choice([0.5, 0.5, 1.5, 1.5, 1.5, 3, 3, 7, 11]))

    def write(self, host: int) -> None:
        await_true(f"a write through c{host}", lambda: self.tenants.register.update(host))

    def read(self, host: int, collection: Collection) -> None:
        await_true(f"the {collection.key} on c{host}", lambda: collection.read(host).is_ok)

    def clear(self, collection: Collection) -> None:
        await_true(f"the deletion of all {collection.key}", lambda: collection.clear(1))

    def observe(self, host: int) -> None:
        for collection in self.tenants.collections:
            self.read(host, collection)

    def recover(self) -> None:
        """Ends a fault. Each host must then read every key, and write."""
        self.cluster.heal()
        run_together(*(partial(self.observe, host) for host in HOSTS))
        for host in HOSTS:
            self.write(host)
        self.clear(self.tenants.ports)
        # The next fault may kill a process with its counters.
        self.count_events()

    def count_events(self) -> Counter[str]:
        """The sums over all incarnations. The binary names the events, so a new one must be reached too."""
        counts: Counter[str] = Counter()
        for control in self.cluster.controls.values():
            control.scrape()
            for scrape in control.scrapes:
                counts["view_reload"] += int(scrape.get(VIEW_RELOADS, 0))
                for name, value in scrape.items():
                    if event := ENGINE_EVENT.match(name):
                        counts[event[1]] += int(value)
        return counts

    def repeat_until(self, *events: str) -> Iterator[int]:
        """Yields once, and again while the run has not reached one of `events`: they depend on timing."""
        for number in range(ROUNDS_MAX):
            yield number
            counts = self.count_events()
            if all(counts.get(event) != 0 for event in events):
                return
