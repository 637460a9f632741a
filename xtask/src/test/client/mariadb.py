"""A database server without TCP."""

import getpass
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from processes import serve, wait_for


@contextmanager
def start(database: str, logs: Path) -> Iterator[str]:
    """Yields the URL of an empty database. Its socket is in a directory that only this user can enter."""
    with tempfile.TemporaryDirectory() as name:
        own = Path(name)
        (own / "init.sql").write_text(f"CREATE DATABASE {database};\n")
        options = ["--no-defaults", f"--datadir={own}", f"--socket={own}/socket", f"--init-file={own}/init.sql"]
        options += ["--skip-networking", "--skip-grant-tables", f"--user={getpass.getuser()}"]
        with serve(logs / "mariadb.log", "mariadbd", *options):
            wait_for("MariaDB", (own / database).exists)
            yield f"mysql+pymysql://root@localhost/{database}?unix_socket={own}/socket"
