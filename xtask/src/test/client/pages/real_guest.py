"""A new project gets to an SSH login with one form, sees the guest's load, reverts and clones it, and installs from an ISO.

It starts its own cell with `mainstay up`, so it must run in a network namespace of its own.
"""

import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from selenium.webdriver.common.by import By

from chromium import until
from cloud import Cloud
from look import look
from person import Person

BOOT_SECONDS = 240
INSTALLER_SOURCE = "tests/tests/cell/guests/installer.S"
# It ends by itself.
BUSY = "timeout 50 sh -c 'while :; do dd if=/dev/urandom of=fill bs=64k count=16 conv=fsync; done' 2>/dev/null; true"
HISTORY = """
    const headers = {'X-Mainstay-Console': '1'};
    fetch(`/console/cell/load/server?id=${arguments[0]}`, {headers}).then((it) => it.json()).then(arguments[1]);"""


class Guest:
    """The server of the open page, through the SSH command that the page shows."""

    def __init__(self, me: Person, key: Path) -> None:
        me.sees("ssh tiny@")
        shown = next(line for line in me.text().splitlines() if line.startswith("ssh tiny@"))
        options = ["-i", str(key), "-F", "none", "-oBatchMode=yes", "-oConnectTimeout=5", "-oStrictHostKeyChecking=no"]
        program, *target = shlex.split(shown)
        self.ssh = [program, *options, f"-oUserKnownHostsFile={key}.hosts", *target]

    def run(self, command: str, sent: bytes = b"") -> bytes:
        return subprocess.run([*self.ssh, command], input=sent, capture_output=True, timeout=120, check=False).stdout

    def prints(self, command: str, expected: str) -> None:
        until(f"`{command}` to print {expected}", lambda: self.run(command).decode().strip() == expected, BOOT_SECONDS)


def first_login(cloud: Cloud, me: Person, key: Path) -> Guest:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "demo@laptop", "-f", key], check=True)
    cloud.tenant("demo", "garage")
    me.logs_in("demo")
    me.presses("Create your first server")
    me.fills({"Name": "web-1", "Image": "tiny", "Public key": key.with_suffix(".pub").read_text()})
    until("a floating IP by default", lambda: me.value("Floating IP") == "New address from public")
    me.presses("Create server")
    me.is_in_state("Active")
    guest = Guest(me, key)
    guest.prints("hostname", "web-1")
    server = me.driver.current_url.rsplit("/", 1)[1]

    def peaks() -> dict[str, float]:
        series = me.driver.execute_async_script(HISTORY, server)["series"]
        return {name: max((it for it in values if it is not None), default=0) for name, values in series.items()}

    until("a first measurement", lambda: peaks()["memory"] > 0, 60)
    assert len(guest.run(f"cat; {BUSY}", bytes(4 << 20))) == 4 << 20
    wanted = {"cpu": 10, "memory": 8 << 20, "write": 10_000, "receive": 10_000, "transmit": 10_000}
    until(f"peaks above {wanted}", lambda: all(peaks()[name] > floor for name, floor in wanted.items()), 60)
    me.open(f"/servers/{server}")
    me.sees("CPU", "Memory", "Disk", "Network")
    look(me, "real-guest")
    return guest


def take_snapshot(me: Person) -> None:
    me.does("Take snapshot", {"Name": "before"})
    me.sees_row("before", "Active")
    me.is_in_state("Active")


def revert(me: Person) -> None:
    me.does("Revert", row="before")
    me.sees("is being reverted")
    me.opens_tab("History")
    me.sees("Rebuild\tDone", seconds=BOOT_SECONDS)
    me.is_in_state("Active", BOOT_SECONDS)


def revert_and_clone(me: Person, guest: Guest, key: Path) -> None:
    guest.prints("rm fill; echo before > note; sync; cat note", "before")
    take_snapshot(me)
    guest.prints("echo after > note; sync; cat note", "after")
    revert(me)
    guest.prints("cat note", "before")

    me.does("Add disk", {"Size in GiB": "1"})
    guest.prints("cat /sys/block/vdb/size", str(2 << 20))
    me.opens_tab("Disks")
    me.does("Extend", {"New size in GiB": "2"}, row="web-1-disk")
    guest.prints("cat /sys/block/vdb/size", str(4 << 20))

    me.does("Clone", {"Name": "web-2"})
    me.is_in_state("Active", BOOT_SECONDS)
    me.does("Add floating IP")
    me.sees("floating\n")
    Guest(me, key).prints("echo $(hostname) $(cat note) $(cat /sys/block/vdb/size)", f"web-2 before {4 << 20}")


def assemble_installer(directory: Path) -> Path:
    compiled = directory / "installer.o"
    iso = directory / "installer.iso"
    subprocess.run(["as", "--32", "-o", compiled, Path(__file__).resolve().parents[5] / INSTALLER_SOURCE], check=True)
    subprocess.run(["objcopy", "-O", "binary", "-j", ".text", compiled, iso], check=True)
    return iso


def sees_log(me: Person, *texts: str) -> None:
    def has_them() -> bool:
        me.presses("Refresh")
        return all(text in me.text() for text in texts)

    me.opens_tab("Log")
    until(f"the log lines {texts}", has_them, BOOT_SECONDS)


def install(me: Person, iso: Path) -> None:
    me.goes("Servers")
    me.presses("Install from an ISO")
    me.fills({"ISO file": str(iso), "Name": "own-os", "Flavor": "m1.tiny", "Disk size": "1"})
    me.presses("Start the installer")
    me.is_in_state("Active", BOOT_SECONDS)
    me.driver.switch_to.frame(until("a console", lambda: me.driver.find_elements(By.TAG_NAME, "iframe"))[0])
    until("the guest's screen", lambda: me.script("return document.querySelector('canvas')?.width >= 640"), 60)
    me.driver.switch_to.default_content()
    me.picture("real-installer")
    sees_log(me, "installed from the CD-ROM", "started from the disk")

    me.does("Change CD", {"ISO image": "None"})
    take_snapshot(me)
    revert(me)
    sees_log(me, "started from the disk")
    me.does("Clone")
    me.sees("own-os-clone")
    me.is_in_state("Active", BOOT_SECONDS)
    sees_log(me, "started from the disk")
    me.sees_no("installed from")
    me.opens_tab("Console")
    me.finds("Serial console", "a.button")


def main(binary: str, pictures: Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(prefix="mainstay-pages-") as directory:
        home = Path(directory) / "home"
        try:
            subprocess.run([binary, "up", "--home", home], stdout=subprocess.DEVNULL, check=True)
            cloud = Cloud(binary, home)
            with Person(cloud, pictures.resolve()) as person:
                key = Path(directory) / "key"
                revert_and_clone(person, first_login(cloud, person, key), key)
                install(person, assemble_installer(Path(directory)))
        finally:
            subprocess.run([binary, "down", "--purge", "--home", home], stdout=subprocess.DEVNULL, check=True)
    print("real-guest: passed", flush=True)


main(sys.argv[1], Path(sys.argv[2]))
