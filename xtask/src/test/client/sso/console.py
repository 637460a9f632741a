"""The console in Chromium."""

from cell_lab import Cell
from chromium import until
from cloud import Cloud
from lab import Lab
from person import Person


def open_console(lab: Lab, cell: Cell) -> Person:
    return lab.cleanup.enter_context(Person(Cloud(str(lab.binary), cell.home), lab.dir, lab.start_browser()))


def download_clouds(me: Person) -> None:
    """Saves the client's configuration in the part's directory."""
    for label, name in (("Download clouds.yaml", "clouds.yaml"), ("Download certificate", "mainstay.crt")):
        file = me.pictures / name
        file.unlink(missing_ok=True)
        me.presses(label)
        until(name, file.exists)
