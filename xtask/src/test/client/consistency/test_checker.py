"""Bad histories that the checker must reject, each beside a similar one that it must accept."""

import unittest
from dataclasses import replace

from checker import Invariant, check
from history import Action, Operation, Outcome, Resource, classify


def act(action: Action, outcome: Outcome = Outcome.OK) -> Operation:
    return Operation(action, "key", start=0, end=0, outcome=outcome)


def write(value: str, version: int, outcome: Outcome = Outcome.OK) -> Operation:
    return replace(act(Action.WRITE, outcome), value=value, version=version, replaced_version=version - 1)


def read(value: str, version: int) -> Operation:
    return replace(act(Action.READ), value=value, version=version)


def create(name: str, outcome: Outcome = Outcome.OK, address: str = "") -> Operation:
    return replace(act(Action.CREATE, outcome), value=name, resources=[Resource(name, address)])


def delete(name: str, outcome: Outcome = Outcome.OK) -> Operation:
    return replace(act(Action.DELETE, outcome), value=name)


def show(*names: str, address: str = "") -> Operation:
    return replace(act(Action.LIST), resources=[Resource(name, address) for name in names])


def judge(*steps: Operation | list[Operation]) -> set[Invariant]:
    """The violated invariants of consecutive steps, with a limit of two. The operations of a list overlap."""
    history = [
        replace(operation, start=10 * number + offset, end=10 * number + offset + 5)
        for number, step in enumerate(steps)
        for offset, operation in enumerate(step if isinstance(step, list) else [step])
    ]
    return {violation.invariant for violation in check(history, {"key": 2})}


class Registers(unittest.TestCase):
    def test_lost_write(self) -> None:
        assert judge(write("a", 1), read("", 0)) == {Invariant.DURABLE}
        assert not judge([write("a", 1), read("", 0)])

    def test_two_writes_replace_one_version(self) -> None:
        assert judge([write("a", 1), write("b", 1)]) == {Invariant.DURABLE}
        assert judge(write("a", 1), write("b", 1, Outcome.UNKNOWN), read("b", 2)) == {Invariant.DURABLE}
        assert not judge(write("a", 1), write("b", 1, Outcome.UNKNOWN), read("a", 1))

    def test_read_is_older_than_an_earlier_read(self) -> None:
        assert judge(write("a", 1, Outcome.UNKNOWN), read("a", 1), read("", 0), read("a", 1)) == {Invariant.FRESH}
        assert not judge(write("a", 1, Outcome.UNKNOWN), read("", 0), read("a", 1))

    def test_value_without_a_valid_write(self) -> None:
        assert judge(write("a", 1, Outcome.REFUSED), read("a", 1)) == {Invariant.REFUSED}
        assert judge(read("a", 1), write("a", 1)) == {Invariant.REFUSED}
        assert judge(write("a", 1, Outcome.REVERTED), read("a", 1)) == {Invariant.RESTORED}
        assert not judge(write("a", 1, Outcome.REVERTED), read("", 0), write("b", 1))

    def test_write_is_applied_twice(self) -> None:
        assert judge(write("a", 1), read("a", 2)) == {Invariant.ONCE}


class Collections(unittest.TestCase):
    def test_missing_resource(self) -> None:
        assert judge(create("a"), show()) == {Invariant.DURABLE}
        assert judge(create("a", Outcome.UNKNOWN), show("a"), show()) == {Invariant.DURABLE}
        assert judge(create("a"), show(), show("a")) == {Invariant.FRESH}
        assert not judge([create("a"), show()], show("a"), [show(), delete("a")])
        assert not judge(create("a", Outcome.UNKNOWN), show(), show("a"))

    def test_deleted_resource_returns(self) -> None:
        assert judge(create("a"), delete("a"), show("a")) == {Invariant.FRESH}
        assert judge(create("a"), delete("a", Outcome.UNKNOWN), show(), show("a")) == {Invariant.FRESH}
        assert not judge(create("a"), delete("a", Outcome.UNKNOWN), show("a"), show())

    def test_refused_change_takes_effect(self) -> None:
        assert judge(create("a", Outcome.REFUSED), show("a")) == {Invariant.REFUSED}
        assert judge(create("a"), delete("a", Outcome.REFUSED), show()) == {Invariant.REFUSED}
        assert not judge(create("a", Outcome.UNKNOWN), create("a", Outcome.REFUSED), show("a"))

    def test_mixture_of_two_histories(self) -> None:
        assert judge(create("a", Outcome.REVERTED), create("b"), show("a", "b"), show("b")) == {Invariant.RESTORED}
        assert not judge(create("a"), delete("a", Outcome.REVERTED), create("b", Outcome.REVERTED), show("a"))

    def test_retry_creates_a_duplicate(self) -> None:
        assert judge(create("a"), replace(create("a"), resources=[Resource("a", id="other")])) == {Invariant.ONCE}
        assert not judge(create("a"), create("a"), show("a"))

    def test_address_has_two_holders(self) -> None:
        assert judge(create("a", address="x"), create("b", address="x"), delete("a")) == {Invariant.ADDRESS}
        doubtful = [create("a", Outcome.UNKNOWN), create("b"), delete("a", Outcome.UNKNOWN)]
        assert judge(doubtful, show("a", "b", address="x")) == {Invariant.ADDRESS}
        assert not judge(create("a", address="x"), [create("b", address="x"), delete("a")])

    def test_quota_is_exceeded(self) -> None:
        assert judge(create("a"), create("b"), create("c"), delete("a")) == {Invariant.QUOTA}
        assert judge(create("a"), create("b"), create("c", Outcome.UNKNOWN), show("a", "b", "c")) == {Invariant.QUOTA}
        assert not judge(create("a"), create("b"), delete("a", Outcome.UNKNOWN), create("c"))


class Rights(unittest.TestCase):
    def test_removed_right_works(self) -> None:
        assert judge(act(Action.GRANT), act(Action.REVOKE), act(Action.USE)) == {Invariant.REMOVED_RIGHT}
        assert not judge(act(Action.GRANT), [act(Action.REVOKE), act(Action.USE)], act(Action.USE, Outcome.REFUSED))
        assert not judge(act(Action.GRANT), act(Action.REVOKE, Outcome.UNKNOWN), act(Action.USE))
        assert not judge(act(Action.GRANT, Outcome.UNKNOWN), act(Action.REVOKE), act(Action.USE))

    def test_right_works_without_a_grant(self) -> None:
        assert judge(act(Action.GRANT, Outcome.REFUSED), act(Action.USE)) == {Invariant.MISSING_RIGHT}
        assert judge(act(Action.USE), act(Action.GRANT)) == {Invariant.MISSING_RIGHT}


class Responses(unittest.TestCase):
    def test_try_again_promises_no_effect(self) -> None:
        assert classify(503, "The cell cannot read its store now. Try again in a moment.") is Outcome.REFUSED
        assert classify(503, "It is not known yet whether this has happened. Ask again.") is Outcome.UNKNOWN
        assert classify(500, "Try again.") is Outcome.UNKNOWN


if __name__ == "__main__":
    unittest.main()
