"""Sends the same random requests to OpenStack's placement service, in this process, and to a cell, and reports differences.

    PYTHONPATH=.. compare.py CLOUDS_YAML FIRST_SEED LAST_SEED [REQUESTS]

Statuses, bodies, error codes and the headers that clients rely on are compared. Known upstream bugs are excluded, each with a comment
below. The cell must have no nodes. Each sequence deletes its resources at the end.
"""

import collections
import json
import logging
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import requests
import webob
import yaml
from oslo_config import cfg
from placement import conf, deploy

from talk import Talk
from web import build_login

HEADERS = ["openstack-api-version", "cache-control", "content-type", "location"]
SHOWN = 12

# Status, headers and body.
Response = tuple[int, Mapping[str, str], bytes]
# Status, the headers in `HEADERS`, and the decoded body.
Comparable = tuple[int, dict[str, str | None], Any]


class Original:
    """OpenStack's service, on a database file, called in process."""

    def __init__(self, file: str) -> None:
        config = cfg.ConfigOpts()
        conf.register_opts(config)
        config.set_override("auth_strategy", "noauth2", group="api")
        config.set_override("connection", f"sqlite:///{file}", group="placement_database")
        config.set_override("sync_on_startup", True, group="placement_database")
        config([], default_config_files=[])
        self.app = deploy.loadapp(config)

    def ask(self, method: str, path: str, version: str, body: object = None) -> Response:
        headers = {**heads(version, body), "X-Auth-Token": "admin", "X-Roles": "admin,service"}
        request = webob.Request.blank(path, method=method, headers=headers)
        if body is not None:
            request.body = json.dumps(body).encode()
        answer = request.get_response(self.app)
        return answer.status_int, answer.headers, answer.body


class Cell:
    """The placement API of a cell, as its administrator."""

    def __init__(self, clouds: str) -> None:
        with Path(clouds).open() as file:
            cloud = yaml.safe_load(file)["clouds"]["mainstay"]
        self.session, auth = requests.Session(), cloud["auth"]
        self.session.trust_env, self.session.verify = False, cloud["cacert"]
        self.identity = auth["auth_url"]
        self.login = build_login(auth["username"], auth["password"], auth["project_name"])
        token = self.authenticate()
        # Only services may reshape.
        roles = {role["name"]: role["id"] for role in self.session.get(f"{self.identity}/roles").json()["roles"]}
        grant = (
            f"{self.identity}/projects/{token['project']['id']}/users/{token['user']['id']}/roles/{roles['service']}"
        )
        self.session.put(grant).raise_for_status()
        catalog = self.authenticate()["catalog"]
        self.url = next(service for service in catalog if service["type"] == "placement")["endpoints"][0]["url"]

    def authenticate(self) -> Any:
        self.session.headers.pop("X-Auth-Token", None)
        answer = self.session.post(f"{self.identity}/auth/tokens", json={"auth": self.login})
        answer.raise_for_status()
        self.session.headers["X-Auth-Token"] = answer.headers["X-Subject-Token"]
        return answer.json()["token"]

    def ask(self, method: str, path: str, version: str, body: object = None) -> Response:
        data = None if body is None else json.dumps(body)
        answer = self.session.request(method, self.url + path, headers=heads(version, body), data=data, timeout=60)
        return answer.status_code, answer.headers, answer.content


def heads(version: str, body: object) -> dict[str, str]:
    said = {"OpenStack-API-Version": f"placement {version}", "Accept": "application/json"}
    return said if body is None else {**said, "Content-Type": "application/json"}


def told(answer: Response) -> Comparable:
    """A response without the parts that may differ: order, messages and the service's URL."""
    status, headers, body = answer
    try:
        value = json.loads(body or "null")
    except ValueError:
        value = "no JSON"
    if isinstance(value, dict) and "errors" in value:
        value = {
            name: value["errors"][0].get(name) for name in ["status", "title", "code", "min_version", "max_version"]
        }
    said = {name: headers.get(name) for name in HEADERS}
    if said["location"]:
        said["location"] = "/" + said["location"].split("/", 3)[-1].removeprefix("placement/")
    return status, said, ordered(value)


def ordered(value: Any, name: str = "") -> Any:
    if isinstance(value, dict):
        return {key: ordered(one, key) for key, one in value.items()}
    if isinstance(value, list):
        return sorted((ordered(one) for one in value), key=written)
    return value.removeprefix("/placement") if name == "href" else value


def written(value: object) -> str:
    return json.dumps(value, sort_keys=True)


def same(path: str, theirs: Comparable, ours: Comparable) -> bool:
    """Whether two responses are equivalent, apart from known upstream bugs."""
    (status, said, value), (our_status, our_said, our_value) = theirs, ours
    if status == 500:
        return our_status < 500
    if path == "/reshaper" and status >= 400:
        # With several errors in a request, each service reports a different one first.
        return our_status >= 400
    if path.startswith("/allocation_candidates") and "group_policy" in path and status == our_status == 200:
        # The original adds up the amounts of several groups more than once, so that they differ, and some candidates seem too large.
        requested = [
            {written(one["mappings"]) for one in answer["allocation_requests"]} for answer in (value, our_value)
        ]
        return requested[0] <= requested[1]
    return (status, said, value) == (
        our_status,
        {name: our_said[name] if said[name] else None for name in HEADERS},
        our_value,
    )


def learn(talk: Talk, original: Original, touched: Callable[[str], bool]) -> None:
    """Updates the generator with the state that a client would know now."""
    for provider in filter(touched, talk.providers):
        status, _, body = original.ask("GET", f"/resource_providers/{provider}/inventories", "1.39")
        known: dict[str, Any] = (
            json.loads(body) if status == 200 else {"resource_provider_generation": 0, "inventories": {}}
        )
        talk.seen[provider], talk.stock[provider] = known["resource_provider_generation"], sorted(known["inventories"])
    for at, consumer in enumerate(talk.consumers):
        if touched(consumer):
            claim = json.loads(original.ask("GET", f"/allocations/{consumer}", "1.39")[2])
            if claim["allocations"]:
                talk.claimed[consumer] = claim["consumer_generation"]
            else:
                # OpenStack's service retains some consumers without allocations, and fails on them later.
                talk.consumers[at] = talk.id()


def forget(talk: Talk, ask: Callable[[str, str, str], Response]) -> None:
    for consumer in talk.consumers:
        ask("DELETE", f"/allocations/{consumer}", "1.39")
    for _ in talk.providers:
        for provider in talk.providers:
            ask("DELETE", f"/resource_providers/{provider}", "1.39")
    for name in [*talk.traits[3:], "CUSTOM_NOT"]:
        ask("DELETE", f"/traits/{name}", "1.39")
    for name in [*talk.classes[3:], "CUSTOM_NOT"]:
        ask("DELETE", f"/resource_classes/{name}", "1.39")


def main(clouds: str, first: str, last: str, count: str | int = 200) -> int:
    # Its logged errors also appear in its responses.
    logging.disable()
    statuses: collections.Counter[int] = collections.Counter()
    different = 0
    with tempfile.TemporaryDirectory() as scratch:
        original, cell = Original(f"{scratch}/placement.db"), Cell(clouds)
        for seed in range(int(first), int(last) + 1):
            talk = Talk(seed)
            for number, request in enumerate(talk.requests(int(count))):
                theirs, ours = original.ask(*request), cell.ask(*request)
                statuses[theirs[0] // 100] += 1
                if not same(request[1], told(theirs), told(ours)):
                    different += 1
                    if different <= SHOWN:
                        print(f"seed {seed}, request {number}: {' '.join(request[:3])} {written(request[3])}")
                        print(
                            f"  the original: {theirs[0]} {theirs[2].decode()}\n  the cell:     {ours[0]} {ours[2].decode()}",
                            flush=True,
                        )
                    if request[0] != "GET":
                        # Their states have diverged.
                        break
                asked = request[1] + written(request[3])
                learn(talk, original, asked.__contains__)
            forget(talk, original.ask)
            forget(talk, cell.ask)
    classes = ", ".join(f"{count} x {status}xx" for status, count in sorted(statuses.items()))
    print(f"{sum(statuses.values())} requests ({classes}), {different} answered differently")
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
