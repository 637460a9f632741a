"""Pages with many resources: how they look, and how long they take.

`MAINSTAY_SERVERS` sets the number of servers [default: 10000], and `MAINSTAY_ROUNDS` that of measurements [default: 3].
"""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import median

import areas
from chromium import until
from cloud import PASSWORD, Api, Cloud
from look import TWO_SCREENS, selected, tour
from person import Person
from sample import Sample

SERVERS = int(os.environ.get("MAINSTAY_SERVERS", "10000"))
AT_ONCE = 50
ROUNDS = int(os.environ.get("MAINSTAY_ROUNDS", "3"))
# Records the paint time of the first frame that satisfies `wanted`.
WATCH = """
    window.when = (wanted) => {
      window.painted = undefined;
      const watch = new MutationObserver(() => {
        if (!wanted()) return;
        watch.disconnect();
        requestAnimationFrame(() => setTimeout(() => { window.painted = performance.now() }));
      });
      watch.observe(document, {subtree: true, childList: true, characterData: true});
    };
    window.hasData = () => document.querySelector('td, .facts, .tile, .meter, body > pre, .frame:has(h1):not(:has(.waiting))');
    when(hasData);"""
# Leaves the page, returns to it as a link would, and reports the time of that return.
RETURN = """
    const [path, done] = [location.href, arguments[0]];
    const go = (to) => { history.pushState(null, '', to); dispatchEvent(new PopStateEvent('popstate')) };
    go('/nowhere');
    setTimeout(() => { when(hasData); const began = performance.now(); go(path); done(began) }, 100);"""


def fill(cloud: Cloud, api: Api) -> None:
    unlimited = {"instances": -1, "cores": -1, "ram": -1}
    cloud.admin("PUT", f"/compute/v2.1/os-quota-sets/{api.project}", {"quota_set": unlimited})
    cloud.admin(
        "POST", "/compute/v2.1/flavors", {"flavor": {"name": "crumb", "id": "crumb", "vcpus": 1, "ram": 1, "disk": 0}}
    )

    def some(first: int) -> None:
        own = Api(cloud, api.name, PASSWORD, "crowd")
        for number in range(first, SERVERS, 4):
            last = own.server(f"worker-{number:06}", flavorRef="crumb", networks="none")
            if number // 4 % AT_ONCE == 0:
                own.reaches(last, "ACTIVE")

    with ThreadPoolExecutor() as pool:
        list(pool.map(some, range(4)))
    for fill_area in areas.defined("fill"):
        fill_area(cloud, api, SERVERS)
    until("the end of all builds", lambda: not cloud.operator("operation", "list"), 300)


def painted(me: Person) -> float:
    time.sleep(0.3)
    return float(until("the paint", lambda: me.script("return window.painted"), 60))


def row(label: str, times: list[float], ceiling: float) -> None:
    print(f"| {label} | {median(times):.0f} ms | {ceiling:.0f} ms | {median(times) / ceiling:.1f} |")


def asked(api: Api, path: str) -> float:
    def once() -> float:
        began = time.monotonic()
        api("GET", path)
        return (time.monotonic() - began) * 1000

    return median(once() for _ in range(ROUNDS))


def loads(me: Person, path: str) -> list[float]:
    times = []
    for _ in range(ROUNDS):
        me.driver.get(me.url + path)
        times.append(painted(me))
    return times


def links(me: Person) -> list[float]:
    times = []
    for _ in range(ROUNDS):
        began = me.driver.execute_async_script(RETURN)
        times.append(painted(me) - began)
    return times


def measure(me: Person, api: Api, role: str, paths: list[str], sample: Sample) -> None:
    bare = median(loads(me, "/compute"))
    for path in paths:
        row(f"{role}: load of `{path}`", loads(me, path.format_map(sample)), bare)
        row(f"{role}: link to `{path}`", links(me), bare)
    if "/servers" not in paths:
        return
    me.open("/servers")
    times = []
    for number in range(ROUNDS):
        # One of the oldest: all names are looked at.
        name = f"worker-{number:06}"
        typed = """
            const [field, name] = [document.querySelector('main search input'), arguments[0]];
            when(() => document.querySelector('td.name')?.textContent === name);
            field.value = name;
            field.dispatchEvent(new Event('input'));
            return performance.now();"""
        began = me.script(typed, name)
        times.append(painted(me) - began)
    row(
        f"{role}: search for one name",
        times,
        asked(api, "/compute/v2.1/servers/detail?mainstay:search=worker-000001&limit=51"),
    )

    me.searches("")
    times = []
    for number in range(ROUNDS):
        time.sleep(0.5)
        name = f"{role}-{number}"
        me.script(
            "const name = arguments[0]; when(() => document.querySelector('tbody tr')?.textContent.startsWith(name + 'Active'))",
            name,
        )
        server = api.server(name, flavorRef="crumb", networks="none")
        seen = painted(me) + me.script("return performance.timeOrigin")
        active = api.shown(server)["OS-SRV-USG:launched_at"]
        times.append(seen - me.script("return Date.parse(arguments[0] + 'Z')", active))
    row(f"{role}: from ACTIVE to the screen", times, asked(api, "/compute/v2.1/servers/detail?limit=51"))


def run(cloud: Cloud, me: Person) -> None:
    sample = areas.populated(cloud, "scale", "sam", "crowd", ["web-1", "db-1"])
    api = Api(cloud, "sam", PASSWORD, "crowd")
    if not api("GET", "/compute/v2.1/servers?name=worker-&limit=1")["servers"]:
        fill(cloud, api)
    me.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": WATCH})
    me.open("/")
    sent = me.script(
        "return performance.getEntriesByType('navigation').concat(performance.getEntriesByType('resource'))"
    )
    print(f"A first visit loads {sum(it['encodedBodySize'] for it in sent):,} bytes in {len(sent)} requests.\n")
    print(
        f"| with {SERVERS:,} servers | median | a bare document, or the API's answer | ratio |\n| --- | --- | --- | --- |"
    )
    for role, log_in in (("tenant", partial(me.becomes, "sam")), ("operator", me.logs_in_as_operator)):
        if paths := selected(f"many-{role}", areas.pages(operator=role == "operator")):
            log_in()
            measure(me, api, role, paths, sample)
            tour(me, f"many-{role}", log_in, paths, sample, TWO_SCREENS)
