"""An afternoon in Horizon, in a real browser: an administrator prepares a project, a member works there, both look at every
page that their menus offer, and then they take away all that they made.

    walk.py URL CLOUDS_YAML PICTURES

A page passes if it is answered well and shows no red message; a job, if Horizon then shows what it did. Those that fail do not
keep the others from being tried; of each there is a picture in the directory PICTURES.
"""

import re
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import yaml

import administrator
import changes
import member
from browser import Browser

PAGE = re.compile(r"/(project|admin|identity|settings)/[a-z_/]*$")


class Afternoon:
    """What is done, and how it went."""

    def __init__(self, pictures: Path) -> None:
        self.pictures, self.tried, self.failed = pictures, 0, 0

    def go(self, who: str, browser: Browser, jobs: Mapping[str, Callable[[Browser], object]]) -> None:
        for name, job in jobs.items():
            start, self.tried, complaint = time.monotonic(), self.tried + 1, ""
            try:
                job(browser)
            except Exception as error:  # Whatever it is, the next job is another one.
                self.failed += 1
                picture = self.pictures / (re.sub(r"\W+", "-", f"{who} {name}").strip("-") + ".png")
                browser.driver.save_screenshot(str(picture))
                complaint = f"  {type(error).__name__}: {str(error).strip().splitlines()[0]}\n{'':17}{picture}"
            result = "FAILED" if complaint else "passed"
            print(f"{result} {time.monotonic() - start:5.1f} s  {who}: {name}{complaint}", flush=True)


def pages(browser: Browser) -> dict[str, Callable[[Browser], None]]:
    """Those that the menus offer."""
    links = browser.driver.find_elements("css selector", "#sidebar a[href], .navbar a[href$='/settings/']")
    paths = dict.fromkeys((one.get_attribute("href") or "").removeprefix(browser.url) for one in links)
    return {path: partial(Browser.open, path=path) for path in paths if PAGE.match(path)}


def main(url: str, clouds: str, pictures: str) -> int:
    auth = yaml.safe_load(Path(clouds).read_text())["clouds"]["mainstay"]["auth"]
    afternoon = Afternoon(Path(pictures))
    with tempfile.TemporaryDirectory() as place, Browser(url, Path(place)) as admin, Browser(url, Path(place)) as ann:
        afternoon.go("admin", admin, {"log in": lambda admin: admin.login(auth["username"], auth["password"])})
        afternoon.go("admin", admin, administrator.PREPARES)
        afternoon.go("ann", ann, {"log in": lambda ann: ann.login(administrator.USER, administrator.FIRST_PASSWORD)})
        afternoon.go("ann", ann, member.MAKES | member.USES | changes.OF_THE_OWNER)
        afternoon.go("admin", admin, changes.OF_THE_ADMINISTRATOR)
        # There is something on them now.
        for who, browser in (("ann", ann), ("admin", admin)):
            afternoon.go(who, browser, found := pages(browser))
            if not found:
                raise AssertionError(f"{who} has no menus")
        afternoon.go("ann", ann, changes.CLEARS | member.CLEARS)
        afternoon.go("admin", admin, administrator.CLEARS)
    print(f"{afternoon.tried - afternoon.failed} passed, {afternoon.failed} failed")
    return int(afternoon.failed > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
