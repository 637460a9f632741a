"""A message broker on its usual port, with one user, whose password is `PASSWORD`."""

from cell_lab import CellLab
from processes import wait_for_port


def start(lab: CellLab, user: str) -> None:
    settings = lab.dir / "rabbitmq.conf"
    settings.write_text(f"default_user = {user}\ndefault_pass = PASSWORD\n")
    variables = {
        "RABBITMQ_CONFIG_FILE": str(settings),
        "RABBITMQ_MNESIA_BASE": str(lab.dir / "rabbitmq"),
        "RABBITMQ_LOG_BASE": str(lab.dir),
        "RABBITMQ_NODENAME": "rabbit@localhost",
    }
    # Debian's wrapper would change the user and the directories.
    lab.start_server("/usr/lib/rabbitmq/bin/rabbitmq-server", env=variables)
    wait_for_port(5672)
