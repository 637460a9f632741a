"""A browser user that finds elements by their text."""

import time
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from cloud import PASSWORD, Cloud
from selenium.webdriver import Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement

import chromium
from chromium import until

# Runs before each page, and records script errors and injections.
WATCH = """
    window.faults = [];
    addEventListener('error', (it) => faults.push(it.message));
    addEventListener('unhandledrejection', (it) => faults.push(`${it.reason?.stack ?? it.reason}`));
    addEventListener('securitypolicyviolation', (it) => faults.push(`${it.violatedDirective} ${it.sample}`));
    window.alert = () => faults.push('a script of a user has run');"""
# Finds an element by its text, within the open dialog, menu or given row.
FIND = """
    const [words, kinds, row] = arguments;
    const rows = [...document.querySelectorAll('tr')].filter((it) => it.textContent.includes(row));
    const scope = document.querySelector('dialog[open], :popover-open') ?? (row ? rows[0] : document);
    const all = [...(scope?.querySelectorAll(kinds) ?? [])].filter((it) => it.checkVisibility());
    const said = (it) => it.textContent.replace('···', '').trim();
    return all.find((it) => said(it) === words) ?? all.find((it) => said(it).startsWith(words));"""


class Person:
    def __init__(self, cloud: Cloud, pictures: Path) -> None:
        self.cloud, self.pictures, self.url = cloud, pictures, cloud.url
        # Browsers do not trust the cell's CA.
        self.driver = chromium.start(pictures, ["ignore-certificate-errors"])
        self.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": WATCH})
        self.screen(1440)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, _error: BaseException | None, _at: TracebackType | None
    ) -> None:
        try:
            if kind:
                self.driver.save_screenshot(str(self.pictures / "failed.png"))
                print(self.driver.current_url, self.text()[:1500], self.script("return window.faults"), sep="\n")
            else:
                self.has_no_faults()
        finally:
            self.driver.quit()

    def script(self, source: str, *arguments: Any) -> Any:
        return self.driver.execute_script(source, *arguments)

    def has_no_faults(self) -> None:
        faults = self.script("return window.faults ?? []")
        assert not faults, f"{self.driver.current_url}: {faults}"

    def screen(self, width: int, scheme: str = "light", height: int = 900) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def open(self, path: str) -> None:
        self.has_no_faults()
        self.driver.get(self.url + path)
        self.settles()

    def settles(self) -> None:
        until(
            "the whole page",
            lambda: self.script("return document.querySelector('h1') && !document.querySelector('.waiting')"),
            60,
        )

    def logs_in(self, user: str, password: str = PASSWORD) -> None:
        if not self.driver.current_url.startswith(self.url):
            self.open("/")
        self.fills({"User": user, "Password": password + Keys.ENTER})
        self.sees("Log out")

    def logs_in_as_operator(self) -> str:
        address = str(self.cloud.operator("console", "login")["url"])
        self.driver.get(address)
        self.sees("Last audit")
        return address

    def text(self) -> str:
        return str(self.script("return document.body.innerText"))

    def sees(self, *texts: str) -> None:
        until(f"the words {texts}", lambda: all(text in self.text() for text in texts), 30)

    def sees_no(self, text: str, within: str = "main") -> None:
        source = "return document.querySelector(arguments[0]).innerText"
        until(f"the end of the words {text!r}", lambda: text not in self.script(source, within), 30)

    def sees_row(self, *texts: str) -> None:
        rows = "return [...document.querySelectorAll('tr')].map((it) => it.innerText)"
        until(f"a row with {texts}", lambda: any(all(text in row for text in texts) for row in self.script(rows)), 30)

    def finds(self, words: str, kinds: str, row: str = "") -> WebElement:
        found: WebElement = until(f"{kinds} {words!r}", lambda: self.script(FIND, words, kinds, row))
        return found

    def presses(self, *labels: str, row: str = "") -> None:
        """With the keyboard."""

        def press(label: str) -> bool:
            self.finds(label, "a, button", row).send_keys(Keys.ENTER)
            return True

        for label in labels:
            until(label, partial(press, label))

    def fills(self, values: dict[str, str]) -> None:
        for label, value in values.items():
            field = self.driver.find_element(By.ID, self.finds(label, "label").get_attribute("for") or "")
            if field.tag_name == "select":
                self.chooses(field, value)
                continue
            if field.get_attribute("type") != "file":
                field.send_keys(Keys.CONTROL, "a")
            field.send_keys(value)

    def chooses(self, field: WebElement, value: str) -> None:
        def offered() -> WebElement | None:
            return next((it for it in field.find_elements(By.TAG_NAME, "option") if it.text.startswith(value)), None)

        until(f"the choice {value!r}", offered).click()

    def does(self, label: str, values: dict[str, str] | None = None, row: str = "") -> None:
        """Runs a job that opens a dialog."""
        self.presses(label, row=row)
        until("a dialog", lambda: self.script("return !!document.querySelector('dialog[open]')"))
        self.fills(values or {})
        self.presses(label.replace("New", "Create"))
        until("the end of the dialog", lambda: self.script("return !document.querySelector('dialog[open]')"), 30)

    def searches(self, text: str) -> None:
        self.driver.find_element(By.TAG_NAME, "main").send_keys("/")
        self.driver.switch_to.active_element.send_keys(Keys.CONTROL, "a")
        self.driver.switch_to.active_element.send_keys(text or Keys.DELETE)

    def types_into_the_server(self, text: str) -> None:
        """At the serial port in its page, which echoes it."""
        self.driver.switch_to.frame(until("a console", lambda: self.driver.find_elements(By.TAG_NAME, "iframe"))[0])
        until("its connection", lambda: self.script("return document.getElementById('state')?.hidden"))
        assert "token" not in self.script("return location.href")
        self.driver.switch_to.active_element.send_keys(text)
        self.sees(text)
        self.driver.switch_to.active_element.send_keys(Keys.SHIFT, Keys.ESCAPE)
        self.driver.switch_to.default_content()
        assert self.driver.switch_to.active_element.tag_name == "main", "the keyboard does not get out of the console"

    def is_idle(self) -> None:
        """Waits until the page makes no requests for longer than any of its timers."""

        def rests() -> bool:
            self.script("performance.clearResourceTimings()")
            time.sleep(5)
            return not self.script("return performance.getEntriesByType('resource').length")

        until("a page without requests", rests, 12)

    def is_in_state(self, state: str) -> None:
        source = "return document.querySelector('.heading .state')?.textContent"
        until(f"the state {state}", lambda: self.script(source) == state, 30)

    def picture(self, name: str) -> None:
        self.driver.save_screenshot(str(self.pictures / f"{name}.png"))
