"""A new project gets from nothing to an SSH login with one form, and sees the guest's load.

It starts its own cell with `mainstay up`, so it must run in a network namespace of its own.
"""

import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from chromium import until
from cloud import Cloud
from look import look
from person import Person

BOOT_SECONDS = 240
# It ends by itself.
BUSY = "timeout 50 sh -c 'while :; do dd if=/dev/urandom of=fill bs=64k count=16 conv=fsync; done' 2>/dev/null; true"
HISTORY = """
    const headers = {'X-Mainstay-Console': '1'};
    fetch(`/console/cell/load/server?id=${arguments[0]}`, {headers}).then((it) => it.json()).then(arguments[1]);"""


def first_login(cloud: Cloud, me: Person, key: Path) -> None:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "rita@laptop", "-f", key], check=True)
    cloud.tenant("rita", "garage")
    me.logs_in("rita")
    me.presses("Create your first server")
    me.fills({"Name": "web-1", "Image": "tiny", "Public key": key.with_suffix(".pub").read_text()})
    until("a floating IP by default", lambda: me.value("Floating IP") == "New address from public")
    me.presses("Create server")
    me.is_in_state("Active")
    me.sees("ssh tiny@")
    shown = next(line for line in me.text().splitlines() if line.startswith("ssh tiny@"))
    options = ["-i", str(key), "-F", "none", "-oBatchMode=yes", "-oConnectTimeout=5", "-oStrictHostKeyChecking=no"]
    program, *target = shlex.split(shown)
    ssh = [program, *options, f"-oUserKnownHostsFile={key}.hosts", *target]

    def run(command: str, sent: bytes = b"") -> bytes:
        return subprocess.run([*ssh, command], input=sent, capture_output=True, timeout=120, check=False).stdout

    until(f"a login with `{shown}`", lambda: run("hostname").startswith(b"web-1"), BOOT_SECONDS)
    server = me.driver.current_url.rsplit("/", 1)[1]

    def peaks() -> dict[str, float]:
        series = me.driver.execute_async_script(HISTORY, server)["series"]
        return {name: max((it for it in values if it is not None), default=0) for name, values in series.items()}

    until("a first measurement", lambda: peaks()["memory"] > 0, 60)
    assert len(run(f"cat; {BUSY}", bytes(4 << 20))) == 4 << 20
    wanted = {"cpu": 10, "memory": 8 << 20, "write": 10_000, "receive": 10_000, "transmit": 10_000}
    until(f"peaks above {wanted}", lambda: all(peaks()[name] > floor for name, floor in wanted.items()), 60)
    me.open(f"/servers/{server}")
    me.sees("CPU", "Memory", "Disk", "Network")
    look(me, "real-guest")


def main(binary: str, pictures: Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(prefix="mainstay-pages-") as directory:
        home = Path(directory) / "home"
        try:
            subprocess.run([binary, "up", "--home", home], stdout=subprocess.DEVNULL, check=True)
            cloud = Cloud(binary, home)
            with Person(cloud, pictures.resolve()) as person:
                first_login(cloud, person, Path(directory) / "key")
        finally:
            subprocess.run([binary, "down", "--purge", "--home", home], stdout=subprocess.DEVNULL, check=True)
    print("real-guest: passed", flush=True)


main(sys.argv[1], Path(sys.argv[2]))
