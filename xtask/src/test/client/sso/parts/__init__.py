"""The parts of the suite. Each module has a function `check`, which takes a `Lab`."""
