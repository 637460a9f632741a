"""A cell on etcd, whose hosts share no files: three control hosts, and one that has only the role `api`."""

import json
import re
import subprocess
from contextlib import ExitStack

from cell_lab import Cell
from lab import Lab
from processes import attempt, find_free_port, serve, wait_for

ROLES = {"c1": "control", "c2": "control", "c3": "control", "edge": "api"}


def find_address() -> str:
    return f"127.0.0.1:{find_free_port()}"


class Etcd:
    """One member, which permits each role only its own tables."""

    def __init__(self, lab: Lab) -> None:
        self.dir = lab.dir / "etcd"
        self.url = f"https://{find_address()}"
        self.peer_url = f"http://{find_address()}"
        self.running = lab.cleanup.enter_context(ExitStack())

    def start(self) -> None:
        options = {
            "data-dir": self.dir / "data",
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": f"default={self.peer_url}",
            "trusted-ca-file": self.dir / "authority.crt",
            "cert-file": self.dir / "member.crt",
            "key-file": self.dir / "member.key",
            "client-cert-auth": "true",
        }
        words = [f"--{name}={value}" for name, value in options.items()]
        process = self.running.enter_context(serve(self.dir.with_suffix(".log"), "etcd", *words))
        self.running.callback(process.kill)

    def kill(self) -> None:
        self.running.close()


class Host(Cell):
    """The cell, as it is reached through one host."""

    process: subprocess.Popen[bytes]

    def __init__(self, lab: Lab, name: str) -> None:
        super().__init__(lab.binary, lab.dir / name, f"https://{find_address()}", lab.dir / name / "pki/authority.crt")
        self.lab = lab
        self.name = name
        self.options = ["--roles", ROLES[name], "--rpc-listen", find_address()]
        self.options += ["--listen", self.url.removeprefix("https://")]

    def start(self) -> None:
        offset = self.log.stat().st_size if self.log.exists() else 0
        server = serve(self.log, self.binary, "serve", "--home", self.home, *self.options)
        self.process = self.lab.cleanup.enter_context(server)
        self.lab.cleanup.callback(self.process.kill)
        wait_for(f"the start of {self.name}", lambda: re.search(rb"(?m)^ready ", self.log.read_bytes()[offset:]))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def attempt_remote(self, token: str, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs an operator command through this host's API."""
        login = {"OS_AUTH_TYPE": "token", "OS_TOKEN": token, "OS_AUTH_URL": self.auth_url, "OS_CACERT": str(self.ca)}
        return attempt(self.binary, "--os-cloud=envvars", *words, env={"HOME": str(self.lab.dir), **login}, stdin=stdin)

    def run_remote(self, token: str, *words: str, stdin: str = "") -> str:
        done = self.attempt_remote(token, *words, stdin=stdin)
        assert done.returncode == 0, f"{words} failed through {self.name}: {done.stdout}{done.stderr}"
        return done.stdout


class Cluster:
    def __init__(self, lab: Lab) -> None:
        self.etcd = Etcd(lab)
        self.hosts = [Host(lab, name) for name in ROLES]
        self.first = self.hosts[0]
        for host in self.hosts:
            # As if the first host had the virtual IP.
            host.options += ["--public-url", self.first.url]
        self.first.mainstay("init", "--driver=fake", f"--store=etcd:{self.etcd.url}")
        self.first.mainstay("quorum", "member", "--host=127.0.0.1", "--to", self.etcd.dir)
        self.etcd.start()
        wait_for(
            "etcd's users", lambda: not attempt(lab.binary, "quorum", "users", "--home", self.first.home).returncode
        )
        join_address = find_address()
        self.first.options += ["--join-listen", join_address]
        self.first.start()
        for host in self.hosts[1:]:
            token = json.loads(self.first.mainstay("token", "create", "--role=control", "--json"))["token"]
            host.mainstay("join", "--token", token, "--at", join_address, "--name", host.name)
            host.start()

    def read_revision(self) -> int:
        [member] = json.loads(self.first.mainstay("quorum", "etcdctl", "endpoint", "status", "--write-out=json"))
        return int(member["Status"]["header"]["revision"])
