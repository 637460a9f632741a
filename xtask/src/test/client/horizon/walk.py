"""A Horizon session, in a real browser: an administrator prepares a project, a member works there, both look at every
page that their menus offer, and then they delete everything that they created.

    walk.py URL CLOUDS_YAML PICTURES

A page passes if it loads without an error message; a job, if Horizon then shows its result. A failure does not stop the
run, and leaves a screenshot in the directory PICTURES.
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


class Session:
    """Runs jobs and reports their results."""

    def __init__(self, pictures: Path) -> None:
        self.pictures, self.tried, self.failed = pictures, 0, 0

    def go(self, user: str, browser: Browser, jobs: Mapping[str, Callable[[Browser], object]]) -> None:
        for name, job in jobs.items():
            start, self.tried, complaint = time.monotonic(), self.tried + 1, ""
            try:
                job(browser)
            except Exception as error:  # Any failure ends only this job.
                self.failed += 1
                picture = self.pictures / (re.sub(r"\W+", "-", f"{user} {name}").strip("-") + ".png")
                browser.driver.save_screenshot(str(picture))
                complaint = f"  {type(error).__name__}: {str(error).strip().splitlines()[0]}\n{'':17}{picture}"
            result = "FAILED" if complaint else "passed"
            print(f"{result} {time.monotonic() - start:5.1f} s  {user}: {name}{complaint}", flush=True)


def pages(browser: Browser) -> dict[str, Callable[[Browser], None]]:
    """Those that the menus offer."""
    links = browser.driver.find_elements("css selector", "#sidebar a[href], .navbar a[href$='/settings/']")
    paths = dict.fromkeys((one.get_attribute("href") or "").removeprefix(browser.url) for one in links)
    return {path: partial(Browser.open, path=path) for path in paths if PAGE.match(path)}


def main(url: str, clouds: str, pictures: str) -> int:
    auth = yaml.safe_load(Path(clouds).read_text())["clouds"]["mainstay"]["auth"]
    session = Session(Path(pictures))
    with tempfile.TemporaryDirectory() as place, Browser(url, Path(place)) as admin, Browser(url, Path(place)) as ann:
        session.go("admin", admin, {"log in": lambda admin: admin.login(auth["username"], auth["password"])})
        session.go("admin", admin, administrator.PREPARES)
        session.go("ann", ann, {"log in": lambda ann: ann.login(administrator.USER, administrator.FIRST_PASSWORD)})
        session.go("ann", ann, member.MAKES | member.USES | changes.OF_THE_OWNER)
        session.go("admin", admin, changes.OF_THE_ADMINISTRATOR)
        # There is something on them now.
        for user, browser in (("ann", ann), ("admin", admin)):
            session.go(user, browser, found := pages(browser))
            if not found:
                raise AssertionError(f"{user} has no menus")
        session.go("ann", ann, changes.CLEARS | member.CLEARS)
        session.go("admin", admin, administrator.CLEARS)
    print(f"{session.tried - session.failed} passed, {session.failed} failed")
    return int(session.failed > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
