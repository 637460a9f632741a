"""Serves requests for one RBD image over one connection to Ceph. `session.rs` starts it, and defines the protocol."""

import contextlib
import json
import os
import select
import sys
from typing import Any

IDLE_SECONDS = 5
PAGE_ENTRIES = 64


def list_metadata(pool: Any, image: Any) -> dict[str, str]:
    """Mainstay's entries, from the image's header. After an empty value, `metadata_list` would mismatch all others."""
    entries: dict[str, str] = {}
    last = ""
    while True:
        operation = pool.create_read_op()
        found, _ = pool.get_omap_vals(operation, last, "metadata_mainstay.", PAGE_ENTRIES)
        pool.operate_read_op(operation, f"rbd_header.{image.id()}")
        page = dict(found)
        operation.release()
        # An OSD may shorten a page, so only an empty one is the last.
        if not page:
            return entries
        entries.update({key.removeprefix("metadata_"): (value or b"").decode() for key, value in page.items()})
        last = max(page)


def execute(pool: Any, image: Any, request: dict[str, str]) -> object:
    call = request["call"]
    if call == "size":
        return image.size()
    if call == "watchers":
        return [watcher["addr"] for watcher in image.watchers_list()]
    if call == "lock_holders":
        locks = image.list_lockers()
        return [address for _client, _cookie, address in locks["lockers"]] if locks else []
    if call == "list_metadata":
        return list_metadata(pool, image)
    if call == "set_metadata":
        return image.metadata_set(request["key"], request["value"])
    if call == "remove_metadata":
        with contextlib.suppress(KeyError):
            image.metadata_remove(request["key"])
        return None
    raise ValueError(f"unknown call {call}")


def reply(message: object) -> None:
    print(json.dumps(message), flush=True)


def serve(conf: str, user: str, path: str, options: list[str]) -> None:
    # Imported here, so that a missing package is reported like any other error.
    import rados
    import rbd

    pool_name, image_name = path.rsplit("/", 1)
    cluster = rados.Rados(rados_id=user, conffile=conf)
    cluster.conf_parse_env()
    cluster.conf_parse_argv(options)
    cluster.connect()
    try:
        pool = cluster.open_ioctx(pool_name)
    except rados.ObjectNotFound:
        reply("missing_pool")
        return
    while select.select([sys.stdin], [], [], IDLE_SECONDS)[0] and (line := sys.stdin.readline()):
        request = json.loads(line)
        # An OSD serves a request only with a map as new as the client's, so it then knows every blocklist entry.
        if code := cluster.wait_for_latest_osdmap():
            raise OSError(-code, os.strerror(-code))
        try:
            # A reader does not watch the image, and a writer's watch and lock end before its reply.
            image = rbd.Image(pool, image_name, read_only=request["call"] not in ("set_metadata", "remove_metadata"))
        except rbd.ImageNotFound:
            reply("missing_image")
            continue
        with image:
            result = execute(pool, image, request)
        reply({"done": result})
    reply("expired")


if __name__ == "__main__":
    try:
        serve(sys.argv[1], sys.argv[2], sys.argv[3], sys.argv[4:])
    except Exception as error:
        reply({"failed": str(error)})
