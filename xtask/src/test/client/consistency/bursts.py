"""Bursts over slow links, which reach the engine's shortcuts. A delay fills its queue as a high rate would."""

import time
from functools import partial
from threading import Event, Thread

from history import Resource
from lab import Lab, run_together
from network import HOSTS, CommitFault

# The engine omits comparisons after 16 consecutive commits, and more of them while 16 transactions wait.
STREAK_COMMITS = 18
BURST_CLIENTS = 40
# With this many keys for each port, a commit of 16 ports needs nested transactions.
PORT_ADDRESSES = 5
# Less than the timeout of a call to etcd.
DELAY_SECONDS_MAX = 1.5
# More than a process waits for the one to which it has forwarded transactions.
WRITER_PAUSE_SECONDS = 1.0


def claim_address(lab: Lab, host: int, number: int) -> None:
    fixed_ips = [{"ip_address": f"10.2.1.{number * PORT_ADDRESSES + offset}"} for offset in range(PORT_ADDRESSES)]
    lab.tenants.ports.create(host, lab.random, fixed_ips=fixed_ips)


def delete_ports(lab: Lab, host: int) -> None:
    """Deletes them all at once. Each client then reads, while the commits of the others are pending."""
    ports = lab.tenants.ports

    def delete(port: Resource) -> None:
        ports.delete(host, port)
        lab.tenants.register.read(host)

    run_together(*(partial(delete, port) for port in ports.read(host).resources))


def claim_addresses(lab: Lab, host: int, numbers: range) -> None:
    for number in numbers:
        claim_address(lab, host, number)


def disturb_sole_writer(lab: Lab) -> None:
    """One process writes alone until it omits comparisons. Then another wakes, and claims the same addresses."""
    host, rival, third = lab.random.sample(HOSTS, len(HOSTS))
    controls = lab.cluster.controls
    link = lab.cluster.links[host]
    contested = range(BURST_CLIENTS, BURST_CLIENTS + 4)
    events = ["merged", "nested", "elided_cached", "elided_absent", "streak_broken", "paced", "read_by_commit"]
    with lab.clients.suspend():
        for attempt in lab.repeat_until(*events):
            # Their background tasks would break the streak.
            with controls[rival].pause(), controls[third].pause():
                for _ in range(STREAK_COMMITS):
                    lab.write(host)
                # A slower machine needs longer to fill the queue.
                link.delay = min(0.5 * (attempt + 1), DELAY_SECONDS_MAX)
                run_together(*(partial(claim_address, lab, host, number) for number in range(BURST_CLIENTS)))
                claims = Thread(target=claim_addresses, args=[lab, host, contested])
                claims.start()
                # It has then read the head, and its commit is still on the link.
                time.sleep(link.delay * 1.2)
            claim_addresses(lab, rival, contested)
            # A read waits at most 100 ms for a commit.
            link.delay = 0.02
            claims.join()
            lab.read(third, lab.tenants.ports)
            # A process that has lost a commit is not busy for the next eight.
            for _ in range(8):
                lab.write(host)
            delete_ports(lab, host)
            link.heal()


def race(lab: Lab) -> None:
    """All processes change one project's counter at once, and each loses a response meanwhile."""

    def create_ports(host: int) -> None:
        for _ in range(4):
            lab.tenants.ports.create(host, lab.random)

    for _ in lab.repeat_until("lost_race", "back_off"):
        for link in lab.cluster.links.values():
            link.delay = lab.random.uniform(0, 0.04)
            link.commit_faults.append(lab.random.choice(list(CommitFault)))
        run_together(*(partial(create_ports, host) for host in HOSTS * 2))


def pause_writer(lab: Lab) -> None:
    """All processes change one counter until they share a writer. Then each is paused, with the others' transactions."""
    ports = lab.tenants.ports
    has_ended = Event()

    def replace_ports(host: int) -> None:
        while not has_ended.is_set():
            ports.create(host, lab.random)
            for port in ports.read(host).resources[:1]:
                ports.delete(host, port)

    def pause_each() -> None:
        try:
            for _ in lab.repeat_until("forwarded", "forward_lost"):
                for host in HOSTS:
                    time.sleep(WRITER_PAUSE_SECONDS)
                    with lab.cluster.controls[host].pause():
                        time.sleep(WRITER_PAUSE_SECONDS)
        finally:
            has_ended.set()

    for link in lab.cluster.links.values():
        link.delay = lab.random.uniform(0.01, 0.04)
    run_together(pause_each, *(partial(replace_ports, host) for host in HOSTS * 2))
