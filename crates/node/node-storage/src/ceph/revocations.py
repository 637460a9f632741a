"""Answers each line of input with the blocklist entries of one address. `revocations.rs` starts it."""

import json
import sys
from typing import Any


def ask(cluster: Any, **command: str) -> str:
    code, output, error = cluster.mon_command(json.dumps(command), b"")
    if code:
        raise OSError(-code, error or "the monitors do not answer")
    return str(output.decode())


def serve(conf: str, user: str, address: str, options: list[str]) -> None:
    # Imported here, so that a missing package is reported like any other error.
    import rados

    cluster = rados.Rados(rados_id=user, conffile=conf)
    cluster.conf_parse_argv(options)
    cluster.connect()
    listed_epoch = None
    nonces: list[int] = []
    for _ in sys.stdin:
        # Only a monitor in the quorum answers. The list can be long, and each change of it raises the epoch.
        epoch = json.loads(ask(cluster, prefix="osd stat", format="json"))["epoch"]
        if epoch != listed_epoch:
            # The JSON of Ceph 16 is malformed.
            entries = [line.split()[0] for line in ask(cluster, prefix="osd blocklist ls").splitlines() if line.strip()]
            nonces = [int(entry.rsplit("/", 1)[1]) for entry in entries if f"{address}/" in entry]
            listed_epoch = epoch
        print(json.dumps({"Ok": max(nonces, default=None)}), flush=True)


if __name__ == "__main__":
    try:
        serve(sys.argv[1], sys.argv[2], sys.argv[3], sys.argv[4:])
    except Exception as error:
        print(json.dumps({"Err": str(error)}), flush=True)
