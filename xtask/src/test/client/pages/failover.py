"""A page makes no requests while hidden, and fails over when its API process is killed."""

import socket
import subprocess
import threading
import time
from contextlib import suppress

from chromium import until
from cloud import Cloud
from person import Person


class Balancer:
    """Forwards each connection to the first port that accepts it, and counts the bytes."""

    def __init__(self, ports: list[int]) -> None:
        self.ports, self.bytes, self.listener = ports, 0, socket.create_server(("127.0.0.1", 0))
        self.url = f"https://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            near, _ = self.listener.accept()
            for port in self.ports:
                with suppress(OSError):
                    far = socket.create_connection(("127.0.0.1", port))
                    for ends in ((near, far), (far, near)):
                        threading.Thread(target=self.carry, args=ends, daemon=True).start()
                    break
            else:
                near.close()

    def carry(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while chunk := source.recv(1 << 16):
                self.bytes += len(chunk)
                sink.sendall(chunk)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


def run(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("kim", "depot")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    serve = [cloud.binary, "serve", "--home", str(cloud.home), "--roles", "api", "--name", "second"]
    serve += ["--listen", f"127.0.0.1:{port}", "--public-url", cloud.url]
    with subprocess.Popen(serve, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as second:
        try:
            assert second.stdout and second.stdout.readline().startswith(b"ready")
            balancer = Balancer([port, cloud.port])
            me.url = balancer.url
            me.logs_in("kim")
            me.goes("Servers")
            first = api.server("first")
            me.sees_row("first", "Active")
            me.is_idle()

            tab = me.driver.current_window_handle
            me.driver.switch_to.new_window("tab")
            time.sleep(2)
            carried = balancer.bytes
            api.act(first, {"os-stop": None})
            api.reaches(first, "SHUTOFF")
            time.sleep(1)
            assert balancer.bytes == carried, "a hidden page received data"
            me.driver.switch_to.window(tab)
            me.sees_row("first", "Stopped")
            me.opens("Rename", row="first")
            me.fills({"New name": "renamed"})
        finally:
            second.kill()
    me.submits()
    me.sees_row("renamed")
    api.server("second")
    me.sees_row("second", "Active")
    assert not me.script("return document.querySelector('.note.bad')"), "the outage was seen"

    me.presses("renamed", "Start", "Console")
    until(
        "a console",
        lambda: me.script("return document.querySelector('iframe')?.contentDocument.getElementById('state')?.hidden"),
    )
    cloud.admin("PATCH", f"/identity/v3/users/{api.user}", {"user": {"enabled": False}})
    me.sees("Your login has ended")
