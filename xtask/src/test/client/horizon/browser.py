"""A browser driver for Horizon's pages, forms, tables and menus."""

import time
from collections.abc import Callable, Iterable
from pathlib import Path

from selenium.common.exceptions import WebDriverException
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement

import chromium
from chromium import until

# The timeout for cloud operations; a loaded page responds sooner.
WITHIN = 60
QUIET = """
    const page = document.querySelector('[ng-app]');
    const angular = page && window.angular && window.angular.element(page).injector();
    return document.readyState === 'complete' && !(window.jQuery && jQuery.active)
        && !(angular && angular.get('$http').pendingRequests.length)"""
STATUS = "return performance.getEntriesByType('navigation')[0].responseStatus"
# Horizon 27 fails on a project's network quotas with any cloud, because it reads the wrong part of its
# SDK's response. Their fields are empty at first.
HORIZON_BUGS = ("invalid literal for int() with base 10: 'horizon'",)
# Horizon hides fields behind styled widgets, which forward their input.
GIVE = "jQuery(arguments[0]).val(arguments[1]).trigger('change')"


class Browser:
    """One window, in which one user is logged in."""

    def __init__(self, url: str, downloads: Path) -> None:
        self.url, self.downloads = url, downloads
        self.driver = chromium.start(downloads)
        self.driver.set_page_load_timeout(WITHIN)

    def __enter__(self) -> Browser:
        return self

    def __exit__(self, *_: object) -> None:
        self.driver.quit()

    def login(self, name: str, password: str) -> None:
        self.driver.delete_all_cookies()
        self.driver.get(self.url + "/auth/login/")
        self.fill(username=name, password=password)
        self.press("#loginBtn")
        until(f"the login of {name}", lambda: not self.all("#loginBtn"))

    def open(self, path: str) -> None:
        """Opens a page, and fails on an error page."""
        self.driver.get(self.url + path)
        self.settle()
        self.is_well()

    def settle(self) -> None:
        """Waits until the page has no pending requests."""
        time.sleep(0.3)
        until("the page to load", lambda: self.driver.execute_script(QUIET), WITHIN)
        time.sleep(0.2)

    def is_well(self) -> None:
        """An error if the page is one, or shows a red message."""
        status = self.driver.execute_script(STATUS)
        if status >= 400:
            raise AssertionError(f"status {status}")
        if "/auth/login" in self.driver.current_url:
            raise AssertionError("sent to the login")
        red = [text(one) for one in self.all(".alert-danger, .alert-error, .has-error .help-block")]
        if red := [one for one in red if not any(known in one for known in HORIZON_BUGS)]:
            raise AssertionError("; ".join(red))

    def says(self, said: str) -> None:
        """Waits for this text."""
        until(f"'{said}'", lambda: said in self.driver.find_element(By.TAG_NAME, "body").text)

    def all(self, selector: str) -> list[WebElement]:
        """The visible matching elements."""
        return [one for one in self.driver.find_elements(By.CSS_SELECTOR, selector) if one.is_displayed()]

    def press(self, selector: str, label: str = "") -> None:
        """Clicks on the first that has this label, or on the first."""
        until(
            f"'{label or selector}'", lambda: self.click(one for one in self.all(selector) if label in ("", text(one)))
        )
        self.settle()

    def click(self, ones: Iterable[WebElement]) -> bool:
        for one in ones:
            try:
                one.click()
            except WebDriverException:
                # It is in a menu that is closed, or a message floats over it.
                self.driver.execute_script("arguments[0].click()", one)
            return True
        return False

    def fill(self, **fields: str) -> None:
        """Fills in fields by their names; of a choice, by its label."""
        for name, value in fields.items():
            self.give(name, value)

    def give(self, name: str, value: str) -> None:
        field = until(f"the field {name}", lambda: self.field(name))
        if field.tag_name == "select":
            options = {text(one): one.get_attribute("value") for one in field.find_elements(By.TAG_NAME, "option")}
            fitting = [own for label, own in options.items() if label.startswith(value)]
            if not fitting:
                raise AssertionError(f"{name} offers only {list(options)}")
            self.driver.execute_script(GIVE, field, fitting[0])
        elif not field.is_displayed():
            self.driver.execute_script(GIVE, field, value)
        else:
            if field.get_attribute("type") != "file":
                field.clear()
            field.send_keys(value)

    def field(self, name: str) -> WebElement | None:
        """The visible field, or else the one behind a styled widget."""
        ones = self.driver.find_elements(By.CSS_SELECTOR, f"[name='{name}'], [id='{name}']")
        return next((one for one in ones if one.is_displayed()), ones[0] if ones else None)

    def take(self, name: str, among: str, by: str) -> None:
        """Selects an available item with the button beside it."""

        def take() -> bool:
            offered = [one for one in self.all(among) if name in one.text.split()]
            return bool(offered) and self.click(offered[0].find_elements(By.CSS_SELECTOR, by))

        until(f"'{name}' among the available items", take)

    def submit(self, label: str) -> None:
        """Submits the modal form, which must be accepted."""

        def taken() -> bool:
            self.is_well()
            return not self.all(".modal")

        self.press(".modal .btn", label)
        until("the form to close", taken, WITHIN)
        self.settle()
        self.is_well()

    def create(self, path: str, label: str, **fields: str) -> None:
        """On this page, by the button with this label, whose form says the same."""
        self.open(path)
        self.press(".btn", label)
        self.fill(**fields)
        self.submit(label)

    def row(self, name: str) -> WebElement | None:
        """The row of a table with this in a cell."""
        said = f"//tbody/tr[@data-display='{name}' or td[normalize-space()='{name}']]"
        return next((one for one in self.driver.find_elements(By.XPATH, said) if one.is_displayed()), None)

    def choose(self, name: str, action: str) -> None:
        """From the menu of a row."""

        def choose() -> bool:
            row = self.row(name)
            actions = row.find_elements(By.CSS_SELECTOR, "a, button") if row else []
            return self.click(one for one in actions if text(one) == action)

        until(f"'{action}' at '{name}'", choose)
        self.settle()

    def act(self, name: str, action: str) -> None:
        """Chooses an action from a row's menu, and confirms it."""
        self.choose(name, action)
        self.submit(action)

    def remove(self, path: str, name: str, action: str) -> None:
        self.open(path)
        self.act(name, action)
        self.comes_to(path, f"the end of '{name}'", lambda: not self.row(name))

    def becomes(self, path: str, name: str, *said: str) -> None:
        """Waits until the row contains all these texts."""
        self.comes_to(
            path, f"{said} at '{name}'", lambda: (row := self.row(name)) and all(one in text(row) for one in said)
        )

    def comes_to(self, path: str, description: str, found: Callable[[], object]) -> None:
        """Reloads a page until the condition holds."""

        def look() -> object:
            self.open(path)
            return found()

        until(description, look, WITHIN)


def text(one: WebElement) -> str:
    """The element's text, even in a closed menu."""
    return " ".join((one.get_attribute("textContent") or one.get_attribute("value") or "").split())
