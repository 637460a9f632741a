"""A browser user that finds elements by their text."""

import base64
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from selenium.webdriver import ActionChains, Chrome, Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement

import chromium
from chromium import until
from cloud import PASSWORD, Cloud

# Runs before each page, and records script errors and injections.
WATCH = """
    window.faults = [];
    addEventListener('error', (it) => faults.push(it.message));
    addEventListener('unhandledrejection', (it) => faults.push(`${it.reason?.stack ?? it.reason}`));
    addEventListener('securitypolicyviolation', (it) => faults.push(`${it.violatedDirective} ${it.sample}`));
    window.alert = () => faults.push('a script of a user has run');"""
TOP_DIALOG = "[...document.querySelectorAll('dialog[open]')].at(-1)"
# Finds an element by its text, within the topmost dialog, the open menu or the given row.
FIND = f"""
    const [words, kinds, row] = arguments;
    const rows = [...document.querySelectorAll('tbody tr')].filter((it) => it.textContent.includes(row));
    const scope = {TOP_DIALOG} ?? document.querySelector(':popover-open') ?? (row ? rows[0] : document);
    const all = [...(scope?.querySelectorAll(kinds) ?? [])].filter((it) => it.checkVisibility());
    const said = (it) => it.textContent.replace('···', '').trim();
    const label = (it) => it.firstChild?.textContent.trim();
    const tests = [(it) => said(it) === words, (it) => label(it) === words, (it) => said(it).startsWith(words)];
    return tests.map((test) => all.find(test)).find(Boolean);"""
TABLE = "[...document.querySelectorAll('table')].find((it) => !arguments[0] || it.ariaLabel === arguments[0])"
COLUMN = f"""
    const table = {TABLE};
    const at = [...(table?.tHead.rows[0].cells ?? [])].findIndex((it) => it.textContent === arguments[1]);
    return at < 0 ? [] : [...table.tBodies[0].rows].map((it) => it.cells[at].textContent);"""
HEADING = f"return [...({TABLE}?.querySelectorAll('th button') ?? [])].find((it) => it.textContent === arguments[1])"
SUBMIT = f"""
    const form = {TOP_DIALOG}?.querySelector('form');
    return form?.checkValidity() && form.querySelector('[type=submit]:enabled');"""
SET_VALUE = "arguments[0].value = arguments[1]; arguments[0].dispatchEvent(new Event('input'))"
PICTURE_HEIGHT_MAX = 4000
# The pages that are tabs of a menu entry with another name.
TABS = {
    "Images": ("Flavors",),
    "Volumes": ("Snapshots",),
    "Networks": ("Topology", "Routers", "Floating IPs", "Security groups"),
    "Project": ("Quota and access", "Secrets"),
    "Activity": ("Audit log", "Events"),
    "Hosts": ("Nodes", "Control plane", "Capacity", "Failover", "Upgrade"),
    "Storage": ("Storage pools", "Disks"),
    "Operations": ("Task history", "Throttling", "Support"),
    "Identity": ("Projects", "Users", "Roles", "Logins", "Usage"),
}

# The value of a field: a text or a choice, a checkbox, or all choices of a multiple choice.
Values = Mapping[str, str | bool | list[str]]


class Person:
    def __init__(self, cloud: Cloud, pictures: Path, driver: Chrome | None = None) -> None:
        self.cloud, self.pictures, self.url = cloud, pictures, cloud.url
        # Faults of appearance, which fail the part at its end.
        self.findings: list[str] = []
        # Browsers do not trust the cell's CA.
        self.driver = driver or chromium.start(pictures, ["ignore-certificate-errors"])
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
                print(*self.findings, sep="\n")
            else:
                self.has_no_faults()
                assert not self.findings, "\n".join(self.findings)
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
        user = "return document.querySelector('.account .badge')?.textContent"
        until("the operator's login", lambda: self.script(user) == "Operator", 30)
        return address

    def becomes(self, user: str) -> None:
        """Logs in, whether or not another user is logged in."""
        self.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
        self.open("/")
        self.logs_in(user)

    def text(self) -> str:
        return str(self.script("return document.body.innerText"))

    def sees(self, *texts: str, seconds: float = 30) -> None:
        until(f"the words {texts}", lambda: all(text in self.text() for text in texts), seconds)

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

    def goes(self, label: str) -> None:
        """Opens a page from the menu, or from the tabs of its entry there."""

        def choose(name: str, links: str) -> None:
            self.finds(name, links).send_keys(Keys.ENTER)
            current = "return document.querySelector(`${arguments[0]}[aria-current]`)?.textContent"
            until(f"the page {name}", lambda: self.script(current, links) == name)

        entry = next((entry for entry, tabs in TABS.items() if label in tabs), None)
        choose(entry or label, "#menu a")
        if entry:
            choose(label, "[aria-label='Related pages'] a")
        until("the change stream", lambda: self.script("return !!document.querySelector('.account .state.good')"))
        self.settles()

    def field(self, label: str) -> WebElement:
        return self.driver.find_element(By.ID, self.finds(label, "label[for]").get_attribute("for") or "")

    def value(self, label: str) -> str:
        """The text of a field, or of its chosen option."""
        return str(
            self.script("return arguments[0].selectedOptions?.[0]?.text ?? arguments[0].value", self.field(label))
        )

    def fills(self, values: Values) -> None:
        for label, value in values.items():
            field = self.field(label)
            if isinstance(value, bool):
                if field.is_selected() != value:
                    field.send_keys(Keys.SPACE)
            elif isinstance(value, list):
                self.ticks(field, value)
            elif field.tag_name == "select":
                self.chooses(field, value)
            elif field.get_attribute("type") in ("date", "time", "datetime-local"):
                # The keys for a date depend on the locale.
                self.script(SET_VALUE, field, value)
            elif field.get_attribute("type") == "file":
                field.send_keys(value)
            else:
                field.send_keys(Keys.CONTROL, "a")
                field.send_keys(value or Keys.DELETE)

    def pastes(self, label: str, text: str) -> None:
        self.script(SET_VALUE, self.field(label), text)

    def ticks(self, field: WebElement, values: list[str]) -> None:
        until(f"the choices {values}", lambda: all(it in str(field.get_property("textContent")) for it in values))
        for choice in field.find_elements(By.TAG_NAME, "label"):
            box = choice.find_element(By.TAG_NAME, "input")
            if box.is_selected() != (choice.get_property("textContent") in values):
                box.send_keys(Keys.SPACE)

    def chooses(self, field: WebElement, value: str) -> None:
        def offered() -> WebElement | None:
            return next((it for it in field.find_elements(By.TAG_NAME, "option") if it.text.startswith(value)), None)

        until(f"the choice {value!r}", offered).click()

    def dialog(self) -> WebElement:
        """The topmost one."""
        found: WebElement = until("a dialog", lambda: self.script(f"return {TOP_DIALOG}"))
        return found

    def picks(self, label: str, row: str = "") -> None:
        """Presses a button of the page or the row, or the entry in the menu of the row or the heading."""
        menu = ("actions for", "button", row) if row else ("More", ".heading button", "")

        def press() -> bool:
            button = self.script(
                FIND, label, ":is(main, dialog, .notices) :is(.button, button:not(th *, .refused))", row
            )
            if target := button or self.script(FIND, *menu):
                target.send_keys(Keys.ENTER)
            elif self.script("return !!document.querySelector(':popover-open')"):
                # The button may appear outside the menu, when the state changes.
                self.driver.switch_to.active_element.send_keys(Keys.ESCAPE)
            return bool(button)

        until(f"the action {label!r}", press, 30)

    def opens_tab(self, label: str) -> None:
        """Of a resource's page."""
        self.finds(label, "[aria-label=Tabs] a").send_keys(Keys.ENTER)

    def opens(self, label: str, row: str = "") -> None:
        """Opens the dialog of a job."""
        self.picks(label, row)
        self.dialog()

    def sends(self, values: Values | None = None) -> None:
        """Fills in the topmost dialog and submits it, without waiting for the outcome."""
        self.fills(values or {})
        until("a complete form", lambda: self.script(SUBMIT)).send_keys(Keys.ENTER)

    def submits(self, values: Values | None = None) -> None:
        """The same, and waits for its success."""
        title = self.dialog().get_attribute("aria-labelledby")
        self.sends(values)
        until("the end of the dialog", lambda: self.script("return !document.getElementById(arguments[0])", title), 30)

    def does(self, label: str, values: Values | None = None, row: str = "") -> None:
        """Runs a job that opens a dialog."""
        self.opens(label, row)
        self.submits(values)

    def sees_error(self, *texts: str) -> str:
        """Waits for an error with these words, and returns all of it."""
        errors = "return [...document.querySelectorAll('.note.bad, .notices .bad')].map((it) => it.innerText)"

        def matching() -> str | None:
            return next((it for it in self.script(errors) if all(text in it for text in texts)), None)

        return until(f"an error with {texts}", matching, 30)

    def rejection(self, label: str) -> str:
        """The reason why the form refuses the value of a field, if it does."""
        return str(self.field(label).get_property("validationMessage"))

    def reads_result(self) -> list[str]:
        """The texts to copy in the dialog of a job's result, which this closes."""
        self.finds("Done", "dialog button")
        texts = [it.text for it in self.dialog().find_elements(By.CSS_SELECTOR, ".copyable code")]
        title = self.dialog().get_attribute("aria-labelledby")
        self.presses("Done")
        until("the end of the dialog", lambda: self.script("return !document.getElementById(arguments[0])", title))
        return texts

    def column(self, heading: str, table: str = "") -> list[str]:
        """The cells of a column in the table with this label, or in the first one."""
        return list(self.script(COLUMN, table, heading))

    def sees_column(self, heading: str, cells: list[str], table: str = "") -> None:
        until(f"the column {heading} to be {cells}", lambda: self.column(heading, table) == cells, 30)

    def sorts(self, heading: str, table: str = "") -> None:
        until(f"the heading {heading}", lambda: self.script(HEADING, table, heading)).send_keys(Keys.ENTER)

    def selects(self, *rows: str) -> None:
        for row in rows:
            self.finds("", ".check input", row).send_keys(Keys.SPACE)

    def selects_up_to(self, row: str) -> None:
        box = self.finds("", ".check input", row)
        ActionChains(self.driver).key_down(Keys.SHIFT).click(box).key_up(Keys.SHIFT).perform()

    def selects_all(self, table: str = "") -> None:
        until("the rows", lambda: self.script(f"return {TABLE}?.querySelector('th input')", table)).send_keys(
            Keys.SPACE
        )

    def presses_for_selection(self, label: str) -> None:
        """Opens the dialog of a job for the selected rows."""
        self.finds(label, ".selection button").send_keys(Keys.ENTER)
        self.dialog()

    def types(self, text: str) -> None:
        """Replaces the text of the focused field."""
        self.driver.switch_to.active_element.send_keys(Keys.CONTROL, "a")
        self.driver.switch_to.active_element.send_keys(text or Keys.DELETE)

    def searches(self, text: str) -> None:
        """In the page's filter box."""
        self.finds("", "main search input")
        self.driver.find_element(By.TAG_NAME, "main").send_keys("/")
        self.types(text)

    def searches_everywhere(self, text: str) -> None:
        self.driver.find_element(By.TAG_NAME, "main").send_keys(Keys.CONTROL, "k")
        self.types(text)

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

    def is_in_state(self, state: str, seconds: float = 30) -> None:
        source = "return document.querySelector('.heading .state')?.textContent"
        until(f"the state {state}", lambda: self.script(source) == state, seconds)

    def picture(self, name: str) -> None:
        """Of the whole page, or of the window if it has a dialog or a selection bar, which are placed in the window."""
        options: dict[str, Any] = {"optimizeForSpeed": True}
        if not self.script("return !!document.querySelector('dialog[open], .selection')"):
            size = "scrollTo(0, 0); return [innerWidth, document.documentElement.scrollHeight]"
            width, height = self.script(size)
            clip = {"x": 0, "y": 0, "width": width, "height": min(height, PICTURE_HEIGHT_MAX), "scale": 1}
            options |= {"captureBeyondViewport": True, "clip": clip}
        shot = self.driver.execute_cdp_cmd("Page.captureScreenshot", options)
        (self.pictures / f"{name}.png").write_bytes(base64.b64decode(shot["data"]))
