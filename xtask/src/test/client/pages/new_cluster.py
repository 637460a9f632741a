"""An operator takes three hosts with the package through the checklist, to a protected server, and then maintains them.

The test `installed::console` boots the hosts, and starts this. It runs the scripts that this prints as JSON, one on each line.
"""

import argparse
import json
import re
import sys
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from selenium.webdriver.common.by import By

import chromium
from chromium import until
from cloud import PASSWORD, Cloud, Json
from look import TWO_SCREENS, look
from person import Person, Values

HOSTS = ("c1", "c2", "c3")
# Allows for emulated guests and Ceph on a busy machine.
STEP_SECONDS = 600
TASK = """
    const card = [...document.querySelectorAll('.card')].find((it) => it.querySelector('h2')?.textContent === arguments[0]);
    return card?.querySelector('.state').textContent;"""
REQUESTS = sys.stdout
sys.stdout = sys.stderr


def run(host: str, script: str) -> str:
    """Without a host, it only boots those that have rebooted themselves."""
    print(json.dumps({"host": host, "script": script}), file=REQUESTS, flush=True)
    return str(json.loads(sys.stdin.readline()))


class Cluster(Cloud):
    """A cell that is reached only through its hosts' shells and the browser."""

    def __init__(self, url: str) -> None:
        self.url = url

    def operator(self, *words: str) -> Json:
        return json.loads(run("c1", f"mainstay {' '.join(words)} --json"))


class Chat(BaseHTTPRequestHandler):
    has_post = threading.Event()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()
        self.has_post.set()


def waits(description: str, is_so: Callable[[], bool]) -> None:
    until(description, lambda: run("", "") == "" and is_so(), STEP_SECONDS)
    print(f"done: {description}", flush=True)


def is_ticked(me: Person, item: str) -> None:
    waits(f"the item {item}", lambda: f"Done\n{item}\n" in me.text())


def copies_lines(me: Person, label: str, values: Values) -> str:
    me.opens(label)
    me.fills(values)
    lines = me.dialog().find_element(By.CSS_SELECTOR, ".copyable code").text
    me.submits()
    return lines


def confirms(me: Person, command: str, *planned: str) -> None:
    """Starts the command of the open dialog, and waits for its success."""
    me.sees(*planned, seconds=90)
    look(me, f"plan-{command.replace(' ', '-')}", TWO_SCREENS)
    me.sends()
    until("its start", lambda: me.script(TASK, f"mainstay {command}") == "Running", 120)
    me.picture(f"running-{command.replace(' ', '-')}")
    waits(command, lambda: me.script(TASK, f"mainstay {command}") != "Running")
    assert me.script(TASK, f"mainstay {command}") == "Succeeded"


def add_hosts(me: Person) -> None:
    for line in run("c1", copies_lines(me, "Add hosts", {})).splitlines():
        if found := re.search(r"mainstay host join .*--name (\w+).*", line):
            run(found[1], found[0])
    run("c1", "mainstay status --wait 3m")
    is_ticked(me, "Hosts")


def set_up_storage(me: Person, disks: list[str]) -> None:
    command = me.finds("apt-get", "code").text
    for host in HOSTS:
        run(host, command)
    me.does("Set up storage", {"Disks": ",".join(disks[:2])})
    me.sees("three replicas need empty disks on three hosts", seconds=90)
    me.presses("Cancel")
    me.does("Set up storage", {"Disks": ",".join(disks)})
    confirms(me, "storage setup", "usable capacity, with three replicas")
    is_ticked(me, "Storage")


def add_operator(me: Person) -> None:
    me.goes("Users")
    me.does("New user", {"Name": "on-call", "Password": PASSWORD, "Confirm password": PASSWORD})
    me.goes("Set-up")
    me.presses("Show logins")
    me.does("Add operator", {"User": "on-call", "Role": "Full operator"})
    me.becomes("on-call")
    me.goes("Set-up")
    is_ticked(me, "Logins")


def create_server(me: Person, name: str, image: str) -> None:
    me.open("/servers/new")
    me.fills({"Name": name, "Image": image, "Flavor": "m1.tiny", "Network": "lan", "SSH key": "None"})
    me.presses("Create server")
    me.is_in_state("Active", STEP_SECONDS)


def complete_checklist(me: Person, given: argparse.Namespace) -> None:
    me.presses("Continue the set-up")
    me.sees("0 of 8 steps are done")
    look(me, "checklist-new", TWO_SCREENS)
    add_hosts(me)
    add_operator(me)
    me.does("Connect the LAN", {"Address range": given.range, "Let all projects use it": True})
    confirms(me, "lan connect", "c3: ifupdown puts eth0 into the bridge br-lan")
    is_ticked(me, "LAN")
    create_server(me, "older", "tiny")
    me.sees("It does not survive the loss of its host")
    me.goes("Set-up")
    set_up_storage(me, given.disks)
    run("c1", copies_lines(me, "Set up backups", {"Destination": f"{given.bucket}/cell"}))
    is_ticked(me, "Backups")
    me.does("Upload image", {"Name": "base", "File": given.image})
    me.does("New project", {"Name": "shop"})
    chat = HTTPServer((given.gateway, 0), Chat)
    threading.Thread(target=chat.serve_forever, daemon=True).start()
    me.does("Set webhook", {"URL": f"http://{given.gateway}:{chat.server_port}/"})
    waits("a post to the webhook", Chat.has_post.is_set)
    me.sees("8 of 8 steps are done")
    look(me, "checklist-complete", TWO_SCREENS)
    assert "on-call@Default" in run("c1", "mainstay audit log --since 1h | grep -i 'storage setup'")


def protect_a_server(me: Person) -> None:
    create_server(me, "web-1", "base")
    me.sees("It survives the loss of its host", "Backups are scheduled")
    run("c1", "mainstay backup now")
    me.sees("Its last backup was taken", "Its copy outside the site was taken")
    look(me, "protected-server", TWO_SCREENS)
    me.goes("Servers")
    me.presses("Move disks", row="older")
    me.sees("moves from local")
    look(me, "move-disks", TWO_SCREENS)
    me.sends()
    waits("the move", lambda: "Needs its host" not in me.text() and not me.driver.find_elements(By.TAG_NAME, "dialog"))
    me.goes("Overview")
    me.sees(
        "all its servers restart on other hosts",
        "the API continues",
        "every server has a backup outside it",
        seconds=90,
    )
    me.sees("CPU, average", "outside the site\n")
    look(me, "protected-overview", TWO_SCREENS)


def maintain(me: Person) -> None:
    me.goes("Disks")
    me.sees_column("Host", list(HOSTS))
    me.does("Replace", row="osd.0")
    confirms(me, "storage replace-disk", "remove osd.0")
    me.sees_column("Name", ["osd.1", "osd.2", "osd.3"])
    me.sees("All data has three replicas", seconds=120)
    look(me, "disks", TWO_SCREENS)
    run("c1", "mainstay status --wait 5m --check")
    started = [run(host, "cat /proc/sys/kernel/random/boot_id") for host in HOSTS]
    me.goes("Nodes")
    me.opens("Reboot all hosts")
    confirms(me, "host reboot", "no server has downtime", "c3: drain, reboot")
    assert all(run(host, "cat /proc/sys/kernel/random/boot_id") not in started for host in HOSTS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("address", "gateway", "range", "bucket", "image", "pictures"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("disks", nargs="+")
    given = parser.parse_args()
    pictures = Path(given.pictures)
    pictures.mkdir(parents=True, exist_ok=True)
    run("c1", f"mainstay host setup --virtual-ip {given.address} --allow-network-changes; mainstay status --wait 3m")
    flags = [
        "ignore-certificate-errors",
        f"host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE {given.address}",
        "no-proxy-server",
    ]
    with Person(Cluster(f"https://{given.address}:8774"), pictures, chromium.start(pictures, flags)) as me:
        me.logs_in_as_operator()
        complete_checklist(me, given)
        protect_a_server(me)
        maintain(me)


main()
