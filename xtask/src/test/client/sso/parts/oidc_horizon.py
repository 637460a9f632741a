"""Unmodified Horizon in Chromium, through both WebSSO routes."""

import socket
from pathlib import Path

from selenium.webdriver.common.by import By
from selenium.webdriver.support.select import Select

from cell_lab import Cell
from chromium import until
from federation import Company, enter_password
from lab import Lab
from processes import find_free_port, serve, wait_for


def start_horizon(lab: Lab, cell: Cell) -> str:
    port = find_free_port()
    variables = {
        "DJANGO_SETTINGS_MODULE": "dashboard_settings",
        "PYTHONPATH": str(Path(__file__).resolve().parents[2] / "horizon"),
        "PYTHONDONTWRITEBYTECODE": "1",
        "HOME": str(lab.dir),
        "HORIZON_FILES": str(lab.tools / "horizon/files"),
        "HORIZON_CLOUDS": str(cell.home / "clouds.yaml"),
        "HORIZON_IDENTITY_PROVIDER": "corp",
    }
    options = ["--threads", "4", "--timeout", "300", "--bind", f"127.0.0.1:{port}", "dashboard"]
    server = serve(lab.dir / "horizon.log", lab.tools / "horizon/bin/gunicorn", *options, env=variables)
    lab.cleanup.enter_context(server)
    wait_for("Horizon", lambda: socket.create_connection(("127.0.0.1", port))).close()
    return f"http://127.0.0.1:{port}"


def check(lab: Lab) -> None:
    company = Company(lab)
    horizon = start_horizon(lab, company.cell)
    browser = lab.start_browser()

    def choose(method: str) -> None:
        browser.execute_cdp_cmd("Network.clearBrowserCookies", {})
        browser.get(f"{horizon}/auth/login/")
        Select(browser.find_element(By.NAME, "auth_type")).select_by_value(method)
        browser.find_element(By.ID, "loginBtn").click()

    choose("company")
    until("the refusal", lambda: "identity.trusted_dashboards" in browser.page_source, 90)
    browser.save_screenshot(str(lab.dir / "refusal.png"))
    company.cell.mainstay("config", "set", "identity.trusted_dashboards", f"{horizon}/auth/websso/")
    for method in ("company", "openid"):
        choose(method)
        enter_password(browser, "alice")
        [project, *_] = until("the project", lambda: browser.find_elements(By.CLASS_NAME, "context-project"), 180)
        assert project.text == "web" and "alice" in browser.page_source
