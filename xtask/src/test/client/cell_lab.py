"""The programs and files of one part of a suite. All that it starts ends with it."""

import json
import re
import shlex
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

from processes import ENVIRONMENT, Variables, attempt, find_free_port, run, serve, wait_for
from web import Certificates, Response, build_login, request

REPOSITORY = Path(__file__).resolve().parents[4]


class Cell:
    """A running cell."""

    def __init__(self, binary: Path, home: Path, url: str, ca: Path | None = None) -> None:
        self.binary = binary
        self.home = home
        self.url = url
        self.auth_url = f"{url}/identity/v3"
        self.log = home.with_suffix(".log")
        self.ca = ca or Path(self.read_openrc()["OS_CACERT"])
        # For clients that call both the cell and the provider.
        self.ca_bundle = home.with_suffix(".crt")

    def read_openrc(self) -> dict[str, str]:
        """The variables with which clients log in as `admin`."""
        return read_openrc(self.home)

    def mainstay(self, *words: str | Path, stdin: str = "") -> str:
        """Runs an operator command on the control host."""
        return run(self.binary, *words, env={"MAINSTAY_HOME": str(self.home)}, stdin=stdin)

    def call(self, method: str, path: str, token: str = "", body: object = None) -> Response:
        return request(method, self.url + path, self.ca, body=body, headers={"X-Auth-Token": token} if token else {})

    def log_in(self, user: str, password: str, domain: str = "Default", scope: object = None) -> Response:
        auth = build_login(user, password, domain=domain) | ({"scope": scope} if scope else {})
        return self.call("POST", "/identity/v3/auth/tokens", body={"auth": auth})

    def fetch_admin_token(self) -> str:
        return token_of(self.log_in("admin", self.read_openrc()["OS_PASSWORD"]))


def read_openrc(home: Path) -> dict[str, str]:
    words = shlex.split((home / "openrc").read_text())
    return dict(word.split("=", 1) for word in words if word != "export")


def token_of(login: Response) -> str:
    assert login.status == 201, f"{login.status}: {login.text}"
    return str(login.headers["X-Subject-Token"])


def read_blocks(page: str, heading: str, language: str = "sh") -> list[str]:
    """The code blocks in one section of a page of the manual."""
    text = (REPOSITORY / "docs" / page).read_text()
    section = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", text, re.M | re.S)
    blocks = re.findall(rf"^```{language}\n(.*?)^```", section[1], re.M | re.S) if section else []
    assert blocks, f"{page} has no {language} block under {heading!r}"
    return blocks


@dataclass
class CellLab:
    binary: Path
    # The installed tools, each in a directory with the name of its pins.
    tools: Path
    # An empty directory, which remains after the run.
    dir: Path
    certificates: Certificates
    cleanup: ExitStack
    # The tool that has `openstack`.
    clients: ClassVar[str] = "openstack"

    def start_cell(self, name: str = "cell", nodes: int = 1, driver: str = "fake") -> Cell:
        home = self.dir / name
        address = f"127.0.0.1:{find_free_port()}"
        options = ["--home", str(home), "--driver", driver, "--nodes", str(nodes), "--listen", address]
        self.cleanup.enter_context(serve(home.with_suffix(".log"), self.binary, "dev", *options))
        cell = wait_for("the cell's openrc", lambda: Cell(self.binary, home, f"https://{address}"))
        cell.ca_bundle.write_text(cell.ca.read_text() + self.certificates.ca.read_text())
        wait_for("the API", lambda: cell.call("GET", "/identity/v3").status == 200)
        wait_for("a healthy cell", lambda: attempt(self.binary, "status", "--home", home).returncode == 0)
        return cell

    def start_server(self, program: str, *words: str | Path, env: Variables | None = None) -> None:
        variables = {"PATH": f"{self.tools / self.clients}/bin:{ENVIRONMENT['PATH']}", "HOME": str(self.dir)}
        log = self.dir / f"{Path(program).name}.log"
        self.cleanup.enter_context(serve(log, program, *words, env={**variables, **(env or {})}))

    def openstack(self, env: Variables, *words: str | Path) -> str:
        return run(
            self.tools / self.clients / "bin/openstack", *words, env={"HOME": str(self.dir), **env}, cwd=self.dir
        )

    def openstack_json(self, env: Variables, *words: str | Path) -> Any:
        return json.loads(self.openstack(env, *words, "--format", "json"))

    def run_script(self, script: str, env: Variables) -> str:
        """Runs commands of the manual in this part's directory."""
        path = f"PATH={shlex.quote(f'{self.binary.parent}:{self.tools}/{self.clients}/bin')}:$PATH\n"
        return run("bash", "-euo", "pipefail", "-c", path + script, env={"HOME": str(self.dir), **env}, cwd=self.dir)
