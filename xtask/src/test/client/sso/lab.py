"""The provider and the browser of one part."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from selenium import webdriver

import chromium
import keycloak
from cell_lab import Cell, CellLab


@dataclass
class Lab(CellLab):
    require_keycloak: Callable[[], None]

    def create_realm(self, users: Mapping[str, Sequence[str]], *cells: Cell) -> keycloak.Realm:
        self.require_keycloak()
        return keycloak.Realm(self.certificates.ca, users, [f"{cell.url}/*" for cell in cells])

    def start_browser(self) -> webdriver.Chrome:
        hosts = f"host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1 , EXCLUDE {keycloak.HOST}"
        return self.cleanup.enter_context(chromium.start(self.dir, [hosts, "ignore-certificate-errors"]))
