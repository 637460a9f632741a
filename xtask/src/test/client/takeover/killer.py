"""Kills the importer at the start of each step, and after each change of the source, whose reply it never receives."""

import re
import signal
import socket
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

from lab import Lab
from processes import run
from project import Project
from proxy import PROXY_URL, Call, Reply, start_proxy
from session import Session


def count_guests(server: str) -> int:
    count = 0
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            words = path.read_bytes().split(b"\0")
            count += b"qemu-system" in words[0] and server.encode() in words
    return count


def answers_arp(address: str) -> bool:
    run("ip", "neighbour", "flush", address)
    with suppress(OSError):
        socket.create_connection((address, 22), 0.5).close()
    return "lladdr" in run("ip", "neighbour", "show", address)


class Killer:
    def __init__(self, lab: Lab, project: Project) -> None:
        self.lab = lab
        self.project = project
        self.admin = Session(lab.source.openrc)
        self.lock = threading.Lock()
        self.process: subprocess.Popen[str] | None = None
        # The points of the current phase at which a run was killed.
        self.points: list[str] = []
        start_proxy(lab, self.answer)
        lab.write_clouds_file(PROXY_URL)

    def answer(self, call: Call) -> Reply:
        reply = call.forward()
        if call.is_change:
            # Temporary resources have new ids in each run.
            self.kill_once(re.sub(r"[0-9a-f-]{32,}", "ID", f"{call.method} {call.path} {call.body.decode()[:40]}"))
        return reply

    def kill_once(self, point: str) -> None:
        with self.lock:
            if self.process and point not in self.points:
                self.points.append(point)
                self.process.kill()
                self.process = None

    def run_until_killed(self, phase: str, *words: str) -> bool:
        """Returns whether the run has finished instead."""
        command = self.lab.build_command(phase, *words)
        pipe = subprocess.PIPE
        with subprocess.Popen(
            command, env=self.lab.variables, stdout=pipe, stderr=subprocess.STDOUT, text=True
        ) as child:
            self.process = child
            output = ""
            for line in child.stdout or ():
                output += line
                if step := re.match(rf"{phase}: (?!done)(\w+):", line):
                    self.kill_once(step[1])
        self.process = None
        self.lab.log(output)
        assert child.returncode in (0, -signal.SIGKILL), f"{phase} failed after kills at {self.points}: {output}"
        self.assert_one_owner()
        return child.returncode == 0

    def finish(self, phase: str, *words: str) -> list[str]:
        """Repeats the phase until a run passes no new point, and returns the steps at which it was killed."""
        self.points = []
        while not self.run_until_killed(phase, *words):
            assert len(self.points) < 100, self.points
        print(f"{phase} finished after {len(self.points)} kills")
        return [point for point in self.points if " " not in point]

    def interrupt(self, step: str, phase: str, *words: str) -> None:
        """Leaves the phase unfinished at this step."""
        self.points = []
        while step not in self.points:
            assert not self.run_until_killed(phase, *words), f"{phase} has no step {step}"

    def assert_one_owner(self) -> None:
        project = self.project
        assert count_guests(project.server) <= 1, f"two guests after {self.points}"
        # Only the cell has a data plane. The source's would follow its records.
        if answers_arp(project.address):
            for floating in self.admin.get(f"network/v2.0/floatingips?project_id={project.id}"):
                assert not floating["port_id"], f"two owners of the floating IP after {self.points}"
        [gateway] = project.read_state("router", "gate")["external_fixed_ip"]
        if answers_arp(gateway["ip_address"]):
            for router in self.admin.get(f"network/v2.0/routers?project_id={project.id}"):
                assert not router["admin_state_up"], f"two owners of the router's address after {self.points}"
