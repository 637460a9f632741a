"""Three control hosts on loopback, each with an etcd member and a control process, and two fake nodes."""

import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from string import Template

from cell_lab import REPOSITORY
from network import CLIENT_PORT, HOSTS, PEER_PORT, Link, address
from processes import attempt, run, wait_for
from services import Service

API_PORT = 8774
RPC_PORT = 5000
JOIN_PORT = 5001
# The number of a home without a process.
SNAPSHOT_HOME = 0
NODES = ("n1", "n2")
PEERS = ",".join(f"e{host}=https://{address(host)}:{PEER_PORT}" for host in HOSTS)
# The limit of every wait. Only a cell that is stuck may reach it, also on a loaded machine.
PATIENCE_SECONDS = 180


class Cluster:
    def __init__(self, binary: Path, directory: Path) -> None:
        self.binary = binary
        self.dir = directory
        # etcd derives the cluster's id from it. This is its default.
        self.cluster_token = "etcd-cluster"
        self.members = {host: self.define_member(host) for host in HOSTS}
        self.controls = {host: self.define_control(host) for host in HOSTS}
        self.links = {host: Link(self.controls[host].group, port=2400 + host) for host in HOSTS}
        self.agents = self.define_agents()
        self.services = [*self.members.values(), *self.controls.values(), self.agents]

    def home(self, host: int) -> Path:
        return self.dir / f"c{host}"

    def define_member(self, host: int) -> Service:
        """Its options are those of the packaged unit."""
        unit = (REPOSITORY / "packaging/systemd/mainstay-etcd.service").read_text().replace("\\\n", "")
        [line] = re.findall(r"^ExecStart=/usr/bin/(.*)", unit, re.M)
        line = Template(line).substitute(NAME=f"e{host}", ADDRESS=address(host), CLUSTER=PEERS, STATE="new")
        line = line.replace("/var/lib/mainstay-etcd", shlex.quote(f"{self.dir}/e{host}"))
        line = line.replace("/etc/mainstay/quorum", shlex.quote(f"{self.dir}/q{host}"))
        metrics = f"{address(host)}:2381"
        env = dict(re.findall(r"^Environment=(ETCD_\w+)=(\S+)", unit, re.M))
        env["ETCD_LISTEN_METRICS_URLS"] = f"http://{metrics}"
        return Service(self.dir / f"e{host}.log", shlex.split(line), env, 4100 + host, metrics)

    def define_control(self, host: int) -> Service:
        own = address(host)
        metrics = f"{own}:5002"
        command = [str(self.binary), "serve", f"--listen={own}:{API_PORT}", f"--metrics-listen={metrics}"]
        command += [f"--rpc-listen={own}:{RPC_PORT}", f"--join-listen={own}:{JOIN_PORT}"]
        return Service(
            self.dir / f"c{host}.log", command, {"MAINSTAY_HOME": str(self.home(host))}, 4200 + host, metrics
        )

    def define_agents(self) -> Service:
        metrics = f"{address(1)}:5003"
        command = [str(self.binary), "agent", "--driver=fake", f"--metrics-listen={metrics}"]
        command += [f"--node={node}" for node in NODES]
        command += [f"--bootstrap={address(host)}:{RPC_PORT}" for host in HOSTS]
        return Service(self.dir / "agents.log", command, {"MAINSTAY_HOME": str(self.home(1))}, 4300, metrics)

    def mainstay(self, *words: str | Path, host: int = 1) -> str:
        """Repeats an operator command until it succeeds: an election may happen at any time."""

        def succeed() -> subprocess.CompletedProcess[str]:
            done = self.attempt(*words, host=host)
            if done.returncode:
                raise ChildProcessError(done.stdout + done.stderr)
            return done

        return wait_for(f"mainstay {' '.join(map(str, words))}", succeed, PATIENCE_SECONDS).stdout.strip()

    def attempt(self, *words: str | Path, host: int = 1) -> subprocess.CompletedProcess[str]:
        return attempt(self.binary, *words, env={"MAINSTAY_HOME": str(self.home(host))})

    def etcdctl(self, *words: str | Path) -> str:
        return self.mainstay("quorum", "etcdctl", *words)

    def create(self) -> None:
        endpoints = ",".join(f"https://{address(host)}:{CLIENT_PORT}" for host in HOSTS)
        self.mainstay("init", "--name=lab.example", "--driver=fake", f"--store=etcd:{endpoints}")
        for host, member in self.members.items():
            # Peers check the source address, which is 127.0.0.1 for all.
            self.mainstay("quorum", "member", f"--host={address(host)}", "--host=127.0.0.1", f"--to={self.dir}/q{host}")
            member.start()
        self.mainstay("quorum", "users")
        for host, control in self.controls.items():
            if host != 1:
                token = self.mainstay("token", "create", "--role=control", f"--name=c{host}")
                self.mainstay("join", f"--at={address(1)}:{JOIN_PORT}", f"--name=c{host}", "--token", token, host=host)
            control.start()
            wait_for(f"the start of c{host}", control.was_ready, PATIENCE_SECONDS)
        self.agents.start()

    def heal(self) -> None:
        for link in self.links.values():
            link.heal()
        for service in self.services:
            service.start()
        for service in [*self.members.values(), *self.controls.values()]:
            wait_for(f"the start of {service.name}", service.was_ready, PATIENCE_SECONDS)

    def kill(self) -> None:
        for service in self.services:
            service.kill()

    def find_leader(self) -> int:
        def find() -> int | None:
            return next((host for host in HOSTS if self.members[host].scrape().get("etcd_server_is_leader")), None)

        return wait_for("etcd's leader", find, PATIENCE_SECONDS)

    def read_revision(self) -> int:
        scrapes = [member.scrape() for member in self.members.values()]
        return int(max(scrape.get("etcd_debugging_mvcc_current_revision", 0) for scrape in scrapes))

    def compact(self) -> bool:
        return self.attempt("quorum", "etcdctl", "compact", str(self.read_revision()), "--physical").returncode == 0

    def save_snapshot(self) -> Path:
        snapshot = self.dir / "snapshot.db"
        # etcdctl saves only from a single endpoint, and `quorum etcdctl` passes all that its home lists.
        home = self.home(SNAPSHOT_HOME)
        shutil.copytree(self.home(1) / "pki", home / "pki", dirs_exist_ok=True)
        shutil.copy(self.home(1) / "unlock.key", home)
        cell = json.loads((self.home(1) / "cell.json").read_text())
        cell["store"] = f"etcd:https://{address(1)}:{CLIENT_PORT}"
        (home / "cell.json").write_text(json.dumps(cell))
        # A snapshot is not linearizable. This read makes the member apply all acknowledged writes.
        self.mainstay("quorum", "etcdctl", "get", "any", host=SNAPSHOT_HOME)
        self.mainstay("quorum", "etcdctl", "snapshot", "save", snapshot, host=SNAPSHOT_HOME)
        return snapshot

    def restore(self, snapshot: Path) -> None:
        """Replaces the data of all members by etcd's own procedure, which the control processes know nothing of."""
        for member in self.members.values():
            member.kill()
        # etcd 3.4 has no etcdutl, and that of another release would not fit.
        etcdutl = Path(shutil.which("etcd") or "etcd").with_name("etcdutl")
        for host in HOSTS:
            shutil.rmtree(self.dir / f"e{host}")
            options = [f"--name=e{host}", f"--data-dir={self.dir}/e{host}", f"--initial-cluster={PEERS}"]
            options += [f"--initial-advertise-peer-urls=https://{address(host)}:{PEER_PORT}"]
            options += [f"--initial-cluster-token={self.cluster_token}"]
            run(etcdutl if etcdutl.exists() else "etcdctl", "snapshot", "restore", snapshot, *options)
        for member in self.members.values():
            member.start()
