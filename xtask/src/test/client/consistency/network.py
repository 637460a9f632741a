"""Faults on loopback: packet filters, and a relay between each control process and etcd.

Each process runs in a group of its own, by which nftables finds its packets. The relay is transparent, so the processes
have the endpoints of a real cluster. It does not decrypt, and recognizes commits and pages by their size.
"""

import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import Enum, auto
from threading import Event, Thread

from processes import run

HOSTS = (1, 2, 3)
CLIENT_PORT = 2379
PEER_PORT = 2380
# Reads of the head are much smaller.
COMMIT_BYTES_MIN = 900
# A client has finished its TLS handshake after this many bytes.
HANDSHAKE_BYTES_MAX = 4000


def address(host: int) -> str:
    return f"127.0.0.{host}"


def load_table(name: str, chains: dict[str, list[str]]) -> None:
    """`chains` has the rules for each type, hook and priority."""
    lines = [f"table ip {name} {{"]
    for number, (hook, rules) in enumerate(chains.items()):
        lines += [f"chain c{number} {{", f"type {hook}", *rules, "}"]
    run("nft", "-f", "-", stdin="\n".join([*lines, "}\n"]))


@contextmanager
def drop_packets(*matches: str) -> Iterator[None]:
    # Only the output hook knows the sender's group, but a drop there would be reported to the sender.
    marks = [f"{match} meta mark set 1" for match in matches]
    load_table(
        "partition", {"filter hook output priority raw": marks, "filter hook input priority 0": ["meta mark 1 drop"]}
    )
    try:
        yield
    finally:
        run("nft", "delete", "table", "ip", "partition")


class CommitFault(Enum):
    # etcd receives the commit, and then the connection breaks.
    LOST_RESPONSE = auto()
    # The connection breaks, and etcd receives the commit a second later.
    LATE_REQUEST = auto()


@dataclass
class Connection:
    control: socket.socket
    member: socket.socket
    is_muted: bool = False


def shut_down(*sockets: socket.socket) -> None:
    for one in sockets:
        with suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)


class Link:
    """The connections of one control process to all members."""

    def __init__(self, group: int, port: int) -> None:
        # Seconds by which each request is delayed.
        self.delay = 0.0
        # A connection breaks before it has delivered more bytes of responses.
        self.response_bytes_max: int | None = None
        # Each applies to one of the next commits.
        self.commit_faults: list[CommitFault] = []
        self.has_broken_commit = Event()
        self.connections: list[Connection] = []
        self.is_flowing = Event()
        self.is_flowing.set()
        rules = []
        for target in map(address, HOSTS):
            Thread(target=self.accept, args=[socket.create_server((target, port))], daemon=True).start()
            rules.append(f"meta skgid {group} ip daddr {target} tcp dport {CLIENT_PORT} dnat to {target}:{port}")
        load_table(f"link{port}", {"nat hook output priority 0": rules})

    @contextmanager
    def stall(self) -> Iterator[None]:
        """Delays all responses. Unlike dropped packets, they then arrive without TCP's backoff."""
        self.is_flowing.clear()
        try:
            yield
        finally:
            self.is_flowing.set()

    def disconnect(self) -> None:
        for connection in list(self.connections):
            shut_down(connection.control, connection.member)

    def heal(self) -> None:
        self.delay = 0
        self.response_bytes_max = None
        self.commit_faults.clear()

    def accept(self, listener: socket.socket) -> None:
        while True:
            Thread(target=self.relay, args=[listener.accept()[0]], daemon=True).start()

    def relay(self, control: socket.socket) -> None:
        with suppress(OSError), control, socket.create_connection((control.getsockname()[0], CLIENT_PORT)) as member:
            for one in (control, member):
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection = Connection(control, member)
            self.connections.append(connection)
            responses = Thread(target=self.forward_responses, args=[connection], daemon=True)
            responses.start()
            with suppress(OSError):
                self.forward_requests(connection)
            shut_down(control, member)
            responses.join()
            self.connections.remove(connection)

    def forward_requests(self, connection: Connection) -> None:
        total = 0
        # Peeking lets one delay cover all bytes that arrive during it.
        while connection.control.recv(1, socket.MSG_PEEK):
            if self.delay:
                time.sleep(self.delay)
            data = connection.control.recv(1 << 18)
            fault = None
            if total > HANDSHAKE_BYTES_MAX and len(data) >= COMMIT_BYTES_MIN:
                with suppress(IndexError):
                    fault = self.commit_faults.pop()
            total += len(data)
            connection.is_muted = fault is not None
            if fault is CommitFault.LATE_REQUEST:
                shut_down(connection.control)
                time.sleep(1)
            connection.member.sendall(data)
            if fault:
                self.has_broken_commit.set()
                # etcd cancels the requests of a closed connection.
                time.sleep(0.2)
                return

    def forward_responses(self, connection: Connection) -> None:
        total = 0
        with suppress(OSError):
            while data := connection.member.recv(1 << 16):
                total += len(data)
                if total > (self.response_bytes_max or total):
                    break
                self.is_flowing.wait()
                if not connection.is_muted:
                    connection.control.sendall(data)
        shut_down(connection.control)
