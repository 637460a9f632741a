"""The parts of the suite `neighbours`. Each has a function `check(lab)`."""
