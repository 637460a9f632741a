"""The nodes of a cell. Each has an agent process of its own, so that it can fail alone."""

import os
import shutil
import signal
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from cell_lab import Cell
from processes import serve

NODES = ["node-1", "node-2", "node-3"]


class Host:
    def __init__(self, cell: Cell, name: str, driver: str) -> None:
        self.cell = cell
        self.name = name
        self.driver = driver
        self.dir = cell.home / "agents" / name
        self.boot_id = cell.home.with_name(f"{cell.home.name}-{name}.boot")
        self.running = ExitStack()
        self.power_on()

    def start_agent(self) -> None:
        options = ["--home", str(self.cell.home), "--node", self.name, "--driver", self.driver]
        options += ["--boot-id-file", str(self.boot_id), "--metrics-listen", "127.0.0.1:0"]
        if self.driver == "qemu":
            # The disks are thin. A share of this machine's free space could be so small that the bin releases entries.
            options += ["--nodes-per-machine", str(len(NODES)), "--disk-gib", "10000"]
        log = self.boot_id.with_suffix(".log")
        self.agent: subprocess.Popen[bytes] = self.running.enter_context(
            serve(log, self.cell.binary, "agent", *options)
        )

    def stop_agent(self) -> None:
        self.running.close()

    def power_on(self) -> None:
        self.boot_id.write_text(str(uuid.uuid4()))
        self.start_agent()

    def power_off(self) -> None:
        """The agent leaves in order, which spares the wait for its absence. Its guests get no warning."""
        self.stop_agent()
        for guest in self.dir.glob("guests/*"):
            kill_guest(guest.name)
        kill_users_of(self.dir)

    def lose_guest(self, guest: str) -> None:
        """A real guest loses the disks in its directory too."""
        self.stop_agent()
        if self.driver == "qemu":
            kill_guest(guest)
            shutil.rmtree(self.dir / "guests" / guest)
        else:
            with (self.dir / "fake/guests").open("a") as states:
                print(self.name, guest, "absent 0", file=states)
        self.start_agent()

    @contextmanager
    def pause(self) -> Iterator[None]:
        self.agent.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.agent.send_signal(signal.SIGCONT)


def kill_users_of(directory: Path) -> None:
    """Kills the processes whose arguments name a file in `directory`. The suite has a PID namespace of its own."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if bytes(directory) + b"/" in (process / "cmdline").read_bytes():
                os.kill(int(process.name), signal.SIGKILL)


def kill_guest(guest: str) -> None:
    """A confined QEMU names no path of its node, but the control group of each of a guest's processes has its id."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if guest in (process / "cgroup").read_text():
                os.kill(int(process.name), signal.SIGKILL)
