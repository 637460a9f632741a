"""The root file system of one Debian release. Its programs share the suite's processes, network and sockets."""

import shutil
from pathlib import Path

from cell_lab import CellLab
from processes import run, serve

SCRIPTS = Path(__file__).parents[1]
VARIABLES = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "PYTHONWARNINGS": "ignore", "HOME": "/root"}
# The services run `sudo SERVICE-rootwrap FILE COMMAND`, and are root already.
SUDO = '#!/bin/sh\ncase "$1" in *rootwrap) shift 2 ;; esac\nexec "$@"\n'


class Root:
    def __init__(self, lab: CellLab, release: str) -> None:
        self.lab = lab
        self.path = Path("/run/source")
        layers = {name: Path("/run/source-layers", name) for name in ("upperdir", "workdir")}
        for directory in (self.path, *layers.values()):
            directory.mkdir(parents=True)
        options = ",".join(f"{name}={path}" for name, path in {"lowerdir": lab.tools / release, **layers}.items())
        run("mount", "-t", "overlay", "-o", options, "overlay", self.path)
        for shared in (*map(Path, ("/proc", "/sys", "/dev", "/run", "/tmp", "/etc/ceph")), lab.dir, SCRIPTS):
            self.locate(shared).mkdir(parents=True, exist_ok=True)
            run("mount", "--bind" if shared == Path("/run") else "--rbind", shared, self.locate(shared))
        shutil.copy("/etc/hosts", self.locate("/etc/hosts"))
        self.write("/etc/resolv.conf", "")
        self.write("/etc/machine-id", "0123456789abcdef" * 2 + "\n")
        self.write("/usr/local/bin/sudo", SUDO).chmod(0o755)

    def locate(self, inner: str | Path) -> Path:
        return self.path / Path(inner).relative_to("/")

    def write(self, inner: str, text: str) -> Path:
        path = self.locate(inner)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def run(self, *words: str | Path) -> str:
        return run("chroot", self.path, *words, env=VARIABLES)

    def start(self, name: str, *words: str | Path) -> None:
        log = self.lab.dir / f"{name}.log"
        process = self.lab.cleanup.enter_context(serve(log, "chroot", self.path, *words, env=VARIABLES))
        # A graceful shutdown takes minutes.
        self.lab.cleanup.callback(process.kill)

    @staticmethod
    def build_command(line: str) -> list[str | Path]:
        """The command of a service. Most of its scripts belong to packages that would also configure and start it."""
        return ["python3", SCRIPTS / "programs/entry_point.py", *line.split()]
