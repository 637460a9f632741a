"""The operator's pages about upgrades, throttling and support."""

import tarfile
import tempfile
from pathlib import Path

from chromium import until
from cloud import Cloud
from look import TWO_SCREENS, look
from person import Person

OPERATOR_PAGES = ("/pools", "/upgrade", "/throttling", "/support")


def reads_the_upgrade(cloud: Cloud, me: Person) -> None:
    status = cloud.operator("upgrade", "status")
    me.goes("Upgrade")
    me.sees(f"Format level\n{status['format']}", "The upgrade is finished.")
    for process in status["processes"]:
        me.sees_row(process["identity"], process["release"])


def finds_a_throttled_project(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("greedy", "hoard")
    cloud.operator("config", "set", "limits.address_groups", "0")
    try:
        api("POST", "/network/v2.0/address-groups", {"address_group": {"name": "one"}})
    except AssertionError as refusal:
        assert "limits.address_groups" in str(refusal), refusal
    finally:
        cloud.operator("config", "unset", "limits.address_groups")
    me.goes("Throttling")
    me.sees_row("hoard", "Project", "limits.address_groups", "too many stored records")
    look(me, "throttled", TWO_SCREENS)


def downloads_a_bundle(cloud: Cloud, me: Person) -> None:
    me.goes("Support")
    me.fills({"Since": "last week-ish"})
    me.presses("Download bundle")
    me.sees_error("week-ish")
    me.fills({"Since": " 2H "})
    with tempfile.TemporaryDirectory() as folder:
        me.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": folder})
        me.presses("Download bundle")
        (file,) = until("the bundle", lambda: list(Path(folder).glob("mainstay-bundle-*.tar.gz")), 60)
        with tarfile.open(file) as archive:
            content = {it.name: data.read() for it in archive if (data := archive.extractfile(it))}
    assert "mainstay-bundle/processes/agent/node-1/process.json" in content, list(content)
    assert not any(cloud.password.encode() in data for data in content.values())


def status_pages(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    reads_the_upgrade(cloud, me)
    finds_a_throttled_project(cloud, me)
    downloads_a_bundle(cloud, me)


PARTS = {"support": status_pages}
