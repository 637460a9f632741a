"""etcd returns to a snapshot under running control processes. They may exit, but never mix the two histories."""

from history import Outcome
from lab import Lab, await_true
from network import HOSTS
from resources import generate_name


def restore(lab: Lab) -> None:
    """The restored cluster has a new id."""
    lab.cluster.cluster_token = generate_name()
    restore_in_place(lab)


def restore_in_place(lab: Lab) -> None:
    """One process restarts, one runs on, and one sleeps until the new history is longer than the old one."""
    cluster = lab.cluster
    restarted, _, paused = lab.random.sample(HOSTS, len(HOSTS))
    # Without concurrent requests, each write is certainly inside the snapshot or outside.
    with lab.clients.suspend():
        # Nodes are not restored, so an operation in progress would leave them ahead of the store.
        lab.clear(lab.tenants.servers)
        snapshot = cluster.save_snapshot()
        saved = len(lab.api.history)
        for host in HOSTS:
            lab.tenants.ports.create(host, lab.random)
            lab.tenants.networks.churn(host, lab.random)
            lab.write(host)
        lab.read(paused, lab.tenants.ports)
        with cluster.controls[paused].pause():
            cluster.controls[restarted].kill()
            old_revision = cluster.read_revision()
            cluster.restore(snapshot)
            for operation in lab.api.history[saved:]:
                operation.outcome = Outcome.REVERTED
            cluster.controls[restarted].start()

            def has_overtaken() -> bool:
                for _ in range(5):
                    lab.write(restarted)
                return cluster.read_revision() > old_revision

            lab.write(restarted)
            lab.tenants.ports.create(restarted, lab.random)
            await_true("the old revision", has_overtaken)
    lab.recover()
    for control in cluster.controls.values():
        control.exits.clear()
