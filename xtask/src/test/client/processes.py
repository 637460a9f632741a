"""Child processes with a clean environment, and waits."""

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

Found = TypeVar("Found")
Variables = Mapping[str, str]

# No proxy, cloud or CA bundle of the caller reaches the programs.
ENVIRONMENT = {"PATH": os.environ["PATH"] + ":/usr/sbin", "LANG": "C.UTF-8"}


def attempt(
    *words: str | Path, env: Variables | None = None, stdin: str = "", cwd: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    variables = {**ENVIRONMENT, **(env or {})}
    return subprocess.run(words, env=variables, input=stdin, cwd=cwd, capture_output=True, text=True, timeout=900)


def run(*words: str | Path, env: Variables | None = None, stdin: str = "", cwd: Path | None = None) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    done = attempt(*words, env=env, stdin=stdin, cwd=cwd)
    assert done.returncode == 0, f"{words} failed: {done.stdout}{done.stderr}"
    return done.stdout


@contextmanager
def serve(log: Path, *words: str | Path, env: Variables | None = None) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a server until the context ends."""
    variables = {**ENVIRONMENT, **(env or {})}
    with log.open("a") as file:
        process = subprocess.Popen(words, env=variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(30)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def wait_for(
    description: str,
    probe: Callable[[], Found | None],
    seconds: float = 90,
    ignored: tuple[type[Exception], ...] = (OSError,),
) -> Found:
    """Waits for a true result. An `ignored` error, by default one of the network, counts as none."""
    deadline = time.monotonic() + seconds
    pause = 0.01
    while True:
        try:
            if found := probe():
                return found
            last = repr(found)
        except ignored as error:
            last = repr(error)
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {description}; last result: {last}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.3)


def wait_for_port(port: int) -> None:
    wait_for(f"port {port}", lambda: socket.create_connection(("127.0.0.1", port)), 300).close()


def find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])
