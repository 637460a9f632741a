"""Runs a group of Tempest tests against a new cell, and compares with the expected results.

    PYTHONPATH=.. unshare --map-root-user --net target/tools/tempest/bin/python check.py BINARY DIRECTORY GROUP [REGEX]

DIRECTORY is replaced, and gets the logs. REGEX selects tests by `Class.test_name`. The network namespace must have no
interface but loopback. GROUP is a directory beside this file, with:

    tests.txt       one package, module or test on each line
    expected.txt    the tests that do not pass: the outcome, a glob of `Class.test_name`, and a regular expression
                    that the message must contain. The first matching line applies
    tempest.conf    optional settings that override the common ones
    image.sh        optional user data that adapts `tiny`. With it the cell has real guests, and needs root
"""

import multiprocessing
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import unittest
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path
from ssl import create_default_context
from typing import Any, NamedTuple
from unittest.mock import patch

from cell_lab import read_openrc
from configuration import write_configuration
from processes import serve, wait_for
from selection import Selection, read_lines, select

HERE = Path(__file__).resolve().parent
# Many tests sleep between requests.
WORKERS = 3
WAIT_SECONDS = 120


class Result(NamedTuple):
    test: str
    outcome: str
    message: str


class Recorder(unittest.TestResult):
    """Collects the results of one class. An error in its setup or teardown has no test name."""

    def __init__(self) -> None:
        super().__init__()
        self.results: dict[str | None, tuple[str, str]] = {}

    def record(self, test: object, outcome: str, message: str) -> None:
        self.results.setdefault(getattr(test, "_testMethodName", None), (outcome, message))

    def addSuccess(self, test: unittest.TestCase) -> None:
        self.record(test, "passed", "")

    def addSkip(self, test: unittest.TestCase, reason: str) -> None:
        self.record(test, "skipped", reason)

    def addError(self, test: unittest.TestCase, err: object) -> None:
        self.record(test, "failed", self._exc_info_to_string(err, test))  # type: ignore[attr-defined]  # Not in the stubs.

    addFailure = addError


def create_tls_context(*arguments: Any, **options: Any) -> ssl.SSLContext:
    """Octavia's plugin issues certificates without key identifiers, which Python's strict mode refuses."""
    context = create_default_context(*arguments, **options)
    # The plugin passes its CA as text. The cell's is a file, and stays subject to the strict mode.
    if options.get("cadata"):
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def run_class(selection: Selection) -> list[Result]:
    case, names = selection
    recorder = Recorder()
    with patch("ssl.create_default_context", create_tls_context):
        unittest.TestSuite(map(case, names)).run(recorder)
    results = recorder.results
    # The result of a failed setup is that of all tests. A failed teardown is reported by itself.
    if None in results and len(results) == 1:
        results = dict.fromkeys(names, results[None])
    missing = dict.fromkeys(names, ("failed", "it has reported no result"))
    return [Result(f"{case.__name__}.{name or 'tearDownClass'}", *it) for name, it in (missing | results).items()]


@contextmanager
def cell(binary: Path, has_guests: bool) -> Iterator[dict[str, str]]:
    """Runs a cell in the current directory, and yields the variables of its `openrc`."""
    command = [str(binary), "dev", "--home", "home", "--listen", "127.0.0.1:8774"]
    command += ["--driver", "qemu"] if has_guests else ["--driver", "fake", "--nodes", "2"]
    log = Path("cell.log")
    with serve(log, *command, env=os.environ) as process:
        wait_for("the cell", lambda: process.poll() is not None or "ready https://" in log.read_text(), WAIT_SECONDS)
        if process.poll() is not None:
            sys.exit(f"the cell did not start:\n{log.read_text()}")
        yield read_openrc(Path("home"))
        subprocess.run([binary, "audit", "--home", "home"], check=True, timeout=WAIT_SECONDS)


def differences(group: Path, results: list[Result], is_complete: bool) -> Iterator[str]:
    """Compares each result with the first line of `expected.txt` that names its test."""
    lines = read_lines(group / "expected.txt")
    expectations = [Result(test, outcome, text) for outcome, test, text in (line.split(None, 2) for line in lines)]
    used: Counter[Result] = Counter()
    for result in results:
        expected = next((it for it in expectations if fnmatchcase(result.test, it.test)), Result("*", "passed", ""))
        used[expected] += 1
        if result.outcome != expected.outcome or not re.search(expected.message, result.message):
            wanted = f"{expected.outcome} {expected.message}".strip()
            yield f"{result.test}: {result.outcome}, expected: {wanted}\n{result.message[-1500:]}"
    for expected in expectations:
        if used[expected]:
            print(f"{used[expected]:4} expected as {expected.outcome}: {expected.test}")
        elif is_complete:
            yield f"expected.txt: {expected.test} matches no test"


def main() -> None:
    binary = Path(sys.argv[1]).resolve()
    directory = Path(sys.argv[2]).resolve()
    group = HERE / sys.argv[3]
    pattern = "".join(sys.argv[4:5])
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("this network namespace has other interfaces than loopback: run the script with `unshare --net`")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    if (directory / "cell.log").exists():
        shutil.rmtree(directory)
    directory.mkdir(parents=True)
    os.chdir(directory)
    results = []
    with cell(binary, has_guests=(group / "image.sh").exists()) as login:
        write_configuration(binary, directory, group, login)
        os.environ.update(TEMPEST_CONFIG_DIR=str(directory), TEMPEST_CONFIG="tempest.conf")
        selected = select(read_lines(group / "tests.txt"), pattern)
        with multiprocessing.get_context("fork").Pool(WORKERS, maxtasksperchild=1) as pool:
            for batch in pool.imap_unordered(run_class, selected):
                print(batch[0].test.split(".")[0], dict(Counter(result.outcome for result in batch)), flush=True)
                results += batch
    Path("results.txt").write_text("".join(f"{it.outcome} {it.test}\n{it.message}\n" for it in sorted(results)))
    unexpected = list(differences(group, sorted(results), is_complete=not pattern))
    counts = Counter(result.outcome for result in results)
    print(*unexpected, sep="\n")
    print(", ".join(f"{counts[it]} {it}" for it in ["passed", "failed", "skipped"]) + f"; {len(unexpected)} unexpected")
    if unexpected or not results:
        sys.exit(f"the logs are in {directory}")


if __name__ == "__main__":
    try:
        main()
    finally:
        # Tempest's hook would write a traceback only to its log.
        sys.excepthook = sys.__excepthook__
