"""nova-compute, with this directory among the locations of its drivers."""

import importlib
from pathlib import Path

if __name__ == "__main__":
    # This import selects the concurrency backend, and must be the first.
    command = importlib.import_module("nova.cmd.compute")
    importlib.import_module("nova.virt").__path__.append(str(Path(__file__).parent))
    command.main()
