"""Builds the guest `marker.c`, and checks its reports: disks retain their data, and devices their PCI slots."""

import re
from dataclasses import dataclass
from pathlib import Path

from lab import COMPUTE, User, await_true
from processes import run


def build_disk(directory: Path) -> bytes:
    flags = "-m16 -march=i586 -O1 -ffreestanding -fno-pic -fno-toplevel-reorder -fno-stack-protector"
    flags += " -fno-asynchronous-unwind-tables -fcf-protection=none -Wall -Werror"
    run("gcc", *flags.split(), "-c", Path(__file__).resolve().with_name("marker.c"), cwd=directory)
    run(
        "ld",
        "-melf_i386",
        "-N",
        "-Ttext=0x7c00",
        "-emain",
        "--oformat=binary",
        "-o",
        "marker",
        "marker.o",
        cwd=directory,
    )
    return (directory / "marker").read_bytes().ljust(1 << 20, b"\0")


@dataclass(frozen=True)
class Device:
    slot: int
    mark: str = ""
    count: int = 0


def read_devices(user: User, server: str) -> dict[str, Device]:
    reports: list[str] = []

    def has_new_report() -> bool:
        log = user.call("POST", f"{COMPUTE}/servers/{server}/action", {"os-getConsoleOutput": {"length": 80}})
        assert "EIO" not in log, f"a guest has an I/O error: {server}"
        complete = re.findall(r"begin\n((?:(?:disk|nic) .*\n)*end \w{8})", log)
        reports.extend(it for it in complete[-1:] if it not in reports)
        # The first may be from before the step, and the second may have begun before it.
        return len(reports) > 2

    await_true(f"a report of the guest {server}", has_new_report)
    devices = {f"NIC {mac}": Device(int(slot, 16)) for slot, mac in re.findall(r"nic (\w+) (\w+)", reports[-1])}
    for slot, mark, count, serial in re.findall(r"disk (\w+) (\w+) (\w+) :(.*)", reports[-1]):
        devices.setdefault(serial or "first local disk", Device(int(slot, 16), mark, int(count, 16)))
    return devices


def check(server: str, before: dict[str, Device], after: dict[str, Device]) -> None:
    for name in before.keys() & after.keys():
        change = f"{name} of {server}: {before[name]}, then {after[name]}"
        assert before[name].slot == after[name].slot, f"a device has another slot: {change}"
        assert before[name].mark == after[name].mark, f"a disk has lost its data: {change}"
        assert before[name].count <= after[name].count, f"a disk has lost writes: {change}"
