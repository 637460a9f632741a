"""Each phase against a source that pages, throttles, hangs, expires tokens, and has Ussuri's microversions."""

import json
import re
import threading
from collections import Counter
from urllib.parse import parse_qsl, urlencode

from lab import Lab
from proxy import PROXY_URL, Call, Reply, start_proxy

USSURI = {"nova": "2.87", "cinder": "3.60", "placement": "1.36"}
PAGED = re.compile(r"/((servers|flavors|volumes|snapshots)/detail|images|ports|networks|subnets|security-groups)$")
PAGE_SIZE = 2
TOKEN_USES = 25


class Faults:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.counts: Counter[str] = Counter()
        self.token_uses: Counter[str] = Counter()

    def choose(self, call: Call) -> str:
        asked = re.search(r"\.(\d+)", call.headers.get("openstack-api-version", ""))
        if asked and int(asked[1]) > int(USSURI[call.service.name].split(".")[1]):
            return "too new"
        if token := call.headers.get("x-auth-token"):
            self.token_uses[token] += 1
            if self.token_uses[token] > TOKEN_USES:
                return "expired"
        self.counts["calls"] += 1
        if self.counts["calls"] % 17 == 0:
            return "throttled"
        if call.is_change:
            self.counts["changes"] += 1
            return "reply lost" if self.counts["changes"] % 7 == 0 else "answered"
        if self.counts["calls"] % 29 == 0:
            return "unavailable"
        return "hung" if self.counts["calls"] % 151 == 0 else "answered"

    def answer(self, call: Call) -> Reply | None:
        path, _, query = call.path.partition("?")
        with self.lock:
            fault = self.choose(call)
            self.counts[fault] += 1
            self.counts["later pages"] += "marker=" in query
        refusals = {
            "too new": Reply(406),
            "expired": Reply(401),
            "throttled": Reply(429, headers={"retry-after": "1"}),
            "unavailable": Reply(503, b"<html>No server is available</html>"),
            "hung": None,
        }
        if fault in refusals:
            return refusals[fault]
        if call.method == "GET" and PAGED.search(path):
            filters = [pair for pair in parse_qsl(query) if pair[0] != "limit"]
            call.path = f"{path}?{urlencode([*filters, ('limit', PAGE_SIZE)])}"
        reply = call.forward()
        if b'"min_version"' in reply.body:
            newest = rf'\1: "{USSURI[call.service.name]}"'
            reply.body = re.sub(r'("(?:max_)?version"): "[\d.]+"', newest, reply.body.decode()).encode()
        return None if fault == "reply lost" else reply


def check(lab: Lab) -> None:
    project = lab.create_project("small")
    faults = Faults()
    start_proxy(lab, faults.answer)
    lab.write_clouds_file(PROXY_URL, api_timeout=10)
    lab.start_destination()
    lab.run_phase("plan", project.name)
    assert faults.counts["changes"] == 0
    lab.run_phase("prepare")
    for switch in (lab.cut_over, lab.roll_back, lab.cut_over):
        mark = project.write_mark()
        switch(project)
        project.assert_mark(mark)
        project.assert_empty_plan()
    lab.run_phase("commit", project.name, "--yes")
    lab.assert_committed(project.id)
    print(json.dumps(faults.counts))
    assert faults.counts["too new"] == 0
    for fault in ("later pages", "expired", "throttled", "unavailable", "hung", "reply lost"):
        assert faults.counts[fault] > 0, fault
