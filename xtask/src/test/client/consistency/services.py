"""Processes that restart after an exit, and a record of those exits."""

import re
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from threading import RLock, Thread

from processes import ENVIRONMENT, Variables

RESTART_SECONDS = 1
# `RestartPreventExitStatus` of the control unit: an operator would have to restart it.
PERMANENT_FAILURE = 78


class Service:
    def __init__(self, log: Path, command: Sequence[str | Path], env: Variables, group: int, metrics: str) -> None:
        self.name = log.stem
        self.log = log
        self.command = command
        self.env = {**ENVIRONMENT, **env}
        self.group = group
        self.metrics_address = metrics
        self.process: subprocess.Popen[bytes] | None = None
        self.lock = RLock()
        self.log_offset = 0
        # The last scrape of each incarnation.
        self.scrapes: list[dict[str, float]] = []
        # The last log line of each incarnation that has exited by itself after it was ready, or permanently.
        self.exits: list[str] = []

    def start(self) -> None:
        with self.lock, self.log.open("ab") as log:
            if self.process:
                return
            self.log_offset = log.tell()
            self.scrapes.append({})
            self.process = subprocess.Popen(
                self.command, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, group=self.group
            )
            Thread(target=self.supervise, args=[self.process], daemon=True).start()

    def supervise(self, process: subprocess.Popen[bytes]) -> None:
        status = process.wait()
        with self.lock:
            if self.process is process and (self.was_ready() or status == PERMANENT_FAILURE):
                self.exits.append(f"{self.name} exited with {status}: {self.read_log().splitlines()[-1]}")
        time.sleep(RESTART_SECONDS)
        with self.lock:
            if self.process is process:
                self.process = None
                self.start()

    def kill(self) -> None:
        """It stays down until `start`."""
        with self.lock:
            if self.process:
                self.process.kill()
                self.process.wait()
                self.process = None

    def restart(self) -> None:
        self.kill()
        self.start()

    @contextmanager
    def pause(self) -> Iterator[None]:
        process = self.process
        assert process, f"{self.name} is not running"
        process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            process.send_signal(signal.SIGCONT)

    def read_log(self) -> str:
        """The output of the latest incarnation."""
        with self.log.open("rb") as log:
            log.seek(self.log_offset)
            return log.read().decode(errors="replace")

    def was_ready(self) -> bool:
        """Whether the latest incarnation has finished its start. A control process has then loaded its view."""
        return bool(re.search("^ready|ready to serve client requests", self.read_log(), re.M))

    def scrape(self) -> dict[str, float]:
        """The current metrics, by their names with labels; empty without a response."""
        connection = HTTPConnection(self.metrics_address, timeout=10)
        values = {}
        # The lock prevents a restart, whose counts would be stored for two incarnations.
        with self.lock, suppress(OSError, HTTPException):
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
            values = {name: float(value) for name, value in re.findall(r"^([a-z].*) (\S+)$", text, re.M)}
            self.scrapes[-1].update(values)
        connection.close()
        return values
