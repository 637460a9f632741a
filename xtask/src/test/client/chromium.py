"""Headless Chromium, restricted to localhost."""

import os
import shutil
from collections.abc import Callable, Iterable
from pathlib import Path

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException

from processes import wait_for

AT_ONCE = 15
FLAGS = (
    "headless",
    "disable-gpu",
    "no-first-run",
    "disable-sync",
    "disable-component-update",
    "disable-background-networking",
    "window-size=1500,1400",
    "host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1",
)


def start(downloads: Path, flags: Iterable[str] = ()) -> webdriver.Chrome:
    options = webdriver.ChromeOptions()
    options.binary_location = program("chromium")
    for flag in (*FLAGS, *flags, *(["no-sandbox"] if os.geteuid() == 0 else [])):
        options.add_argument("--" + flag)
    options.add_experimental_option("prefs", {"download.default_directory": str(downloads)})
    return webdriver.Chrome(options=options, service=webdriver.ChromeService(program("chromedriver")))


def until[Found](description: str, found: Callable[[], Found | None], seconds: float = AT_ONCE) -> Found:
    """Waits for something to be found on a page that may be changing."""
    return wait_for(description, found, seconds, ignored=(StaleElementReferenceException,))


def program(name: str) -> str:
    found = shutil.which(name)
    if not found:
        raise FileNotFoundError(f"there is no {name}; Debian has it in `chromium` and `chromium-driver`")
    return found
