"""The faults. Each runs under the background load, and `Lab.recover` follows it."""

import time
from collections.abc import Callable
from functools import partial

import bursts
import restores
from api import IDENTITY, Request
from cluster import PATIENCE_SECONDS, RPC_PORT
from lab import Lab, await_true, run_together
from network import CLIENT_PORT, HOSTS, PEER_PORT, CommitFault, Link, address, drop_packets
from processes import wait_for
from tenants import BALLAST_BYTES

# A process that has sent no commit after this many writes, or this time, forwards its transactions.
WRITES_UNTIL_COMMIT_MAX = 30
COMMIT_WAIT_SECONDS = 3


def kill_control(lab: Lab) -> None:
    lab.cluster.controls[lab.pick_host()].kill()
    lab.linger()


def kill_member(lab: Lab) -> None:
    lab.cluster.members[lab.pick_member()].kill()
    lab.linger()


def kill_all(lab: Lab) -> None:
    for host in HOSTS:
        lab.cluster.members[host].kill()
        lab.cluster.controls[host].kill()


def pause_control(lab: Lab) -> None:
    with lab.cluster.controls[lab.pick_host()].pause():
        lab.linger()


def pause_member(lab: Lab) -> None:
    with lab.cluster.members[lab.pick_member()].pause():
        lab.linger()


def match_peers(lab: Lab, host: int) -> list[str]:
    """The packets between one member and the others."""
    return [
        f"meta skgid {lab.cluster.members[host].group} tcp dport {PEER_PORT}",
        f"ip daddr {address(host)} tcp dport {PEER_PORT}",
        f"ip saddr {address(host)} tcp sport {PEER_PORT}",
    ]


def partition_member(lab: Lab) -> None:
    """A member loses its peers, and retains its clients."""
    with drop_packets(*match_peers(lab, lab.pick_member())):
        lab.linger()


def partition_host(lab: Lab) -> None:
    """A control process and its member reach only each other, and the API's clients. The others revoke a role meanwhile."""
    host = lab.pick_member()
    peer = lab.pick_host(but=host)
    assignment = wait_for("an assignment", lambda: lab.tenants.deputy.appoint(peer), PATIENCE_SECONDS)
    await_true("the use of an assigned role", lambda: assignment.read_users(host))
    matches = match_peers(lab, host)
    for other, control in lab.cluster.controls.items():
        negation = "!=" if other == host else ""
        ports = f"{{ {CLIENT_PORT}, {RPC_PORT} }}"
        matches.append(f"meta skgid {control.group} ip daddr {negation} {address(host)} tcp dport {ports}")
    with drop_packets(*matches):
        lab.linger()
        if assignment.revoke(peer):
            time.sleep(1)
            assignment.validate(host)


def revoke_in_partition(lab: Lab) -> None:
    """A process misses the removal of a role, and reaches etcd again during the requests of that user."""
    host = lab.pick_host()
    other = lab.pick_host(but=host)
    link = lab.cluster.links[host]

    def reconnect() -> None:
        # Longer than a token's verification waits for the store, and shorter than the handler does.
        time.sleep(2.5)
        link.is_flowing.set()

    def attempt() -> bool:
        assignment = wait_for("an assignment", lambda: lab.tenants.deputy.appoint(other), PATIENCE_SECONDS)
        await_true("the use of an assigned role", lambda: assignment.read_users(host))
        with link.stall():
            if not assignment.revoke(other):
                return False
            time.sleep(1)
            uses = [assignment.reassign, assignment.read_users, assignment.validate]
            run_together(*(partial(use, host) for use in uses), reconnect)
        return True

    await_true("an acknowledged revocation", attempt)


def break_commits(lab: Lab, fault: CommitFault, host: int) -> None:
    """Breaks the next commit of a process. One that forwards its transactions sends none, and its writer gets the fault."""
    link = lab.cluster.links[host]
    link.commit_faults.append(fault)
    for _ in range(WRITES_UNTIL_COMMIT_MAX):
        lab.tenants.ports.create(host, lab.random)
        if not link.commit_faults:
            return
    link.commit_faults.clear()


def lose_responses(lab: Lab) -> None:
    for _ in lab.repeat_until("fence_applied"):
        run_together(*(partial(break_commits, lab, CommitFault.LOST_RESPONSE, host) for host in HOSTS))


def delay_commits(lab: Lab) -> None:
    for _ in lab.repeat_until("fence_cancelled"):
        run_together(*(partial(break_commits, lab, CommitFault.LATE_REQUEST, host) for host in HOSTS))


def partition_after_commit(lab: Lab) -> None:
    """A process loses a commit's response, and then all others, so it cannot resolve the outcome."""

    def lose_response() -> Link | None:
        link = lab.cluster.links[lab.pick_host()]
        link.has_broken_commit.clear()
        link.commit_faults.append(CommitFault.LOST_RESPONSE)
        # A process that forwards its transactions sends no commit.
        has_committed = link.has_broken_commit.wait(COMMIT_WAIT_SECONDS)
        link.commit_faults.clear()
        return link if has_committed else None

    link = wait_for("a commit of any process", lose_response, PATIENCE_SECONDS)
    with link.stall():
        lab.linger()
        link.disconnect()


def compact(lab: Lab) -> None:
    """etcd discards history that a disconnected process has not received."""
    host = lab.pick_host()
    other = lab.pick_host(but=host)
    link = lab.cluster.links[host]
    with link.stall():
        link.disconnect()
        for _ in range(3):
            lab.tenants.networks.churn(other, lab.random)
            lab.write(other)
        await_true("a compaction", lab.cluster.compact)


def stall_load(lab: Lab) -> None:
    """A process restarts, and serves requests while its view cannot finish loading."""
    host = lab.pick_host()
    control = lab.cluster.controls[host]
    tenants = lab.tenants
    control.kill()
    # Small reads pass, but the ballast never arrives, even if it is divided between two pages.
    lab.cluster.links[host].response_bytes_max = BALLAST_BYTES // 2
    control.start()
    await_true("the API during the load", lambda: lab.api.send(host, Request("GET", IDENTITY, "")).status)

    def read_and_resume() -> None:
        run_together(
            lambda: await_true("a guard's decision during the load", lambda: tenants.read_secret(host) in (200, 403)),
            lambda: tenants.register.read(host),
        )
        assert not control.was_ready(), "the view has loaded despite the fault"
        # Creates may be waiting for the load.
        lab.cluster.links[host].heal()

    limited = [tenants.groups, tenants.networks, tenants.addresses]
    run_together(read_and_resume, *(partial(it.create, host, lab.random) for it in limited))


def fill_quota(lab: Lab) -> None:
    """A member exceeds its quota, which stops all writes. A process must still start, and serve reads."""
    member = lab.cluster.members[lab.pick_host()]
    host = lab.pick_host()
    usual = member.env
    member.env = {**usual, "ETCD_QUOTA_BACKEND_BYTES": str(BALLAST_BYTES)}
    member.restart()
    await_true("the alarm NOSPACE", lambda: "NOSPACE" in lab.cluster.etcdctl("alarm", "list"))
    for other in HOSTS:
        lab.tenants.ports.create(other, lab.random)
    lab.cluster.controls[host].restart()
    member.env = usual
    member.restart()
    await_true("a read after a start during NOSPACE", lambda: lab.tenants.register.read(host).is_ok)
    lab.cluster.mainstay("quorum", "defrag")


FAULTS: dict[str, Callable[[Lab], None]] = {
    fault.__name__.replace("_", "-"): fault
    for fault in [
        kill_control,
        kill_member,
        kill_all,
        pause_control,
        pause_member,
        partition_member,
        partition_host,
        revoke_in_partition,
        lose_responses,
        delay_commits,
        partition_after_commit,
        compact,
        stall_load,
        fill_quota,
        restores.restore,
        restores.restore_in_place,
        bursts.disturb_sole_writer,
        bursts.race,
        bursts.pause_writer,
    ]
}
