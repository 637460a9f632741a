"""Logins, and the isolation of projects."""

import base64
import os

from selenium.webdriver.common.by import By

from chromium import until
from cloud import PASSWORD, Cloud
from person import Person
from totp import Authenticator


def login(cloud: Cloud, me: Person) -> None:
    api, other = cloud.tenant("bob", "bakery"), cloud.tenant("eve", "rivals")
    theirs = other.server("theirs")
    other.reaches(theirs, "ACTIVE")
    me.open("/servers")
    me.fills({"User": "bob", "Password": "wrong"})
    me.presses("Log in")
    me.sees("Login failed")
    me.logs_in("bob")
    me.sees("There are no servers yet")
    assert me.script("return document.cookie") == ""
    for path, words in ((f"/servers/{theirs}", "Server not found"), ("/room", "Operator access required")):
        me.open(path)
        me.sees(words)
        assert "node-" not in me.text()
    me.goes("Events")
    other.act(theirs, {"os-stop": None})
    api.server("own")
    me.sees_row("server.create.end", "own")
    assert "theirs" not in me.text()
    me.presses("Log out")

    cloud.admin("PUT", cloud.grant(api.user, other.project, "reader"))
    me.logs_in("bob")
    me.chooses(until("the projects", lambda: me.driver.find_elements(By.CSS_SELECTOR, ".account select"))[0], "rivals")
    me.sees_row("theirs", "Stopped")
    me.sees_no("New server")
    assert not me.script("return !!document.querySelector('td.check, td.tools *')"), "a reader is offered actions"
    cloud.admin("DELETE", cloud.grant(api.user, other.project, "reader"))
    me.sees("Your login has ended")


def second_factor(cloud: Cloud, me: Person) -> None:
    user, secret = cloud.tenant("max", "vault").user, os.urandom(20)
    device = {"user_id": user, "type": "totp", "blob": base64.b32encode(secret).decode()}
    cloud.admin("POST", "/identity/v3/credentials", {"credential": device})
    rules = {"multi_factor_auth_enabled": True, "multi_factor_auth_rules": [["password", "totp"]]}
    cloud.admin("PATCH", f"/identity/v3/users/{user}", {"user": {"options": rules}})
    me.open("/")
    me.fills({"User": "max", "Password": PASSWORD + "\n"})
    me.sees("A passcode is required")
    passcode = Authenticator(device["blob"]).next_passcode()
    me.fills({"Passcode": f"{passcode[:3]} {passcode[3:]}\n"})
    me.sees("Get started", "vault")


def operator(cloud: Cloud, me: Person) -> None:
    address = me.logs_in_as_operator()
    assert "ticket" not in me.driver.current_url
    me.presses("Log out")
    me.sees("Log in")
    me.driver.get(address)
    me.sees("used already")
    me.logs_in("admin", cloud.password)
    me.open("/operations")
    me.sees("Operator access required")


PARTS = {"login": login, "passcode": second_factor, "login-operator": operator}
