"""Finds the operations of a history that no order of events explains. Pure.

Values and names are unique, so each observation identifies its write, and no search is needed. One operation precedes
another only if it has ended before the other began. Each key is checked by itself.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from math import inf

from history import Action, Operation, Outcome


class Invariant(StrEnum):
    DURABLE = "no acknowledged write is lost"
    REFUSED = "no refused write takes effect"
    ONCE = "no write takes effect twice"
    FRESH = "no read is stale"
    RESTORED = "no reverted write is visible after a restore"
    ADDRESS = "no address is allocated twice"
    QUOTA = "no quota or limit is exceeded"
    REMOVED_RIGHT = "no removed right works"
    MISSING_RIGHT = "no right works without a grant"


@dataclass
class Violation:
    invariant: Invariant
    operation: Operation
    detail: str


def check(history: list[Operation], limits: Mapping[str, int]) -> list[Violation]:
    """`limits` has the maximum size of some collections."""
    by_key: dict[str, list[Operation]] = defaultdict(list)
    for operation in sorted(history, key=lambda it: it.start):
        by_key[operation.key].append(operation)
    found: list[Violation] = []
    for key, operations in by_key.items():
        match operations[0].action:
            case Action.READ | Action.WRITE:
                found += check_versions(operations)
                found += check_recency(operations)
            case Action.CREATE | Action.DELETE | Action.LIST:
                lifetimes = find_lifetimes(operations)
                found += check_lists(operations, lifetimes)
                found += check_allocations(lifetimes, limits.get(key, inf))
            case Action.GRANT | Action.REVOKE | Action.USE:
                found += check_right(operations)
    return sorted(found, key=lambda it: it.operation.end)


def check_source(observer: Operation, value: str, writes: list[Operation]) -> Iterator[Violation]:
    """An observed value needs a write that may have taken effect by then."""
    if not any(write.may_apply and write.start <= observer.end for write in writes):
        is_reverted = any(write.outcome is Outcome.REVERTED for write in writes)
        invariant = Invariant.RESTORED if is_reverted else Invariant.REFUSED
        yield Violation(invariant, observer, f"shows {value}, of {[write.summary for write in writes]}")


def check_versions(operations: list[Operation]) -> Iterator[Violation]:
    """The versions of a register form one chain of writes. Its first value is empty."""
    writes: dict[str, list[Operation]] = defaultdict(list)
    for write in (it for it in operations if it.action is Action.WRITE):
        writes[write.value].append(write)
    versions: dict[str, int] = {}
    successors: dict[int, str] = {}
    for seen in (it for it in operations if it.is_ok):
        if seen.value:
            yield from check_source(seen, seen.value, writes[seen.value])
        if (version := versions.setdefault(seen.value, seen.version)) != seen.version:
            yield Violation(Invariant.ONCE, seen, f"{seen.value} has the versions {version} and {seen.version}")
        for write in (it for it in writes[seen.value] if it.may_apply):
            if (rival := successors.setdefault(write.replaced_version, seen.value)) != seen.value:
                detail = f"both {rival} and {seen.value} have replaced version {write.replaced_version}"
                yield Violation(Invariant.DURABLE, seen, detail)


def check_recency(operations: list[Operation]) -> Iterator[Violation]:
    """No response shows an older version of a register than a preceding one."""
    answered = [it for it in operations if it.is_ok]
    pending = sorted(answered, key=lambda it: -it.end)
    newest = 0
    for seen in answered:
        while pending[-1].end < seen.start:
            newest = max(newest, pending.pop().version)
        if seen.version < newest:
            invariant = Invariant.DURABLE if answered[-1].version < newest else Invariant.FRESH
            yield Violation(invariant, seen, f"shows version {seen.version} after {newest}")


@dataclass
class Lifetime:
    """The evidence on one resource."""

    creates: list[Operation] = field(default_factory=list)
    deletes: list[Operation] = field(default_factory=list)
    # The first response that has proved its existence.
    proof: Operation | None = None
    address: str = ""
    ids: set[str] = field(default_factory=set)
    # The start of the last list that has it.
    last_listed: float = -inf
    # The start of the first deletion that may have taken effect.
    exists_until: float = inf
    # The end of the first response that has proved its deletion.
    absent_from: float = inf


def find_lifetimes(operations: list[Operation]) -> dict[str, Lifetime]:
    lifetimes: dict[str, Lifetime] = defaultdict(Lifetime)
    for operation in sorted(operations, key=lambda it: it.end):
        if operation.action is Action.CREATE:
            lifetimes[operation.value].creates.append(operation)
        elif operation.action is Action.DELETE:
            lifetime = lifetimes[operation.value]
            lifetime.deletes.append(operation)
            if operation.may_apply:
                lifetime.exists_until = min(lifetime.exists_until, operation.start)
            if operation.is_ok:
                lifetime.absent_from = min(lifetime.absent_from, operation.end)
        for resource in operation.resources if operation.is_ok else []:
            lifetime = lifetimes[resource.name]
            lifetime.proof = lifetime.proof or operation
            lifetime.address = lifetime.address or resource.address
            lifetime.ids.add(resource.id)
            if operation.action is Action.LIST:
                lifetime.last_listed = max(lifetime.last_listed, operation.start)
    for lifetime in lifetimes.values():
        # Such a resource is reported where it is listed. It must not make the correct lists look wrong.
        if not any(create.may_apply for create in lifetime.creates):
            lifetime.proof = None
    return lifetimes


def check_lists(operations: list[Operation], lifetimes: dict[str, Lifetime]) -> Iterator[Violation]:
    for listing in (it for it in operations if it.action is Action.LIST and it.is_ok):
        addresses = Counter(resource.address for resource in listing.resources if resource.address)
        for address in (address for address, count in addresses.items() if count > 1):
            yield Violation(Invariant.ADDRESS, listing, f"shows {address} twice")
        names = {resource.name for resource in listing.resources}
        for name, lifetime in lifetimes.items():
            if name in names:
                yield from check_source(listing, name, lifetime.creates)
                if lifetime.absent_from < listing.start:
                    yield Violation(Invariant.FRESH, listing, f"shows {name} after its deletion")
            elif lifetime.proof and lifetime.proof.end < listing.start:
                if listing.end < lifetime.exists_until:
                    detail = f"lacks {name}; deletions: {[it.summary for it in lifetime.deletes]}"
                    yield Violation(explain_absence(listing, lifetime), listing, detail)
                else:
                    lifetime.absent_from = min(lifetime.absent_from, listing.end)


def explain_absence(listing: Operation, lifetime: Lifetime) -> Invariant:
    if lifetime.last_listed > listing.start:
        return Invariant.FRESH
    is_refused = any(it.outcome is Outcome.REFUSED and it.start < listing.end for it in lifetime.deletes)
    return Invariant.REFUSED if is_refused else Invariant.DURABLE


def check_allocations(lifetimes: dict[str, Lifetime], limit: float) -> Iterator[Violation]:
    """Compares the resources that have certainly existed at the same time, even if no list shows them together."""
    proofs = {name: lifetime.proof for name, lifetime in lifetimes.items() if lifetime.proof}
    holders: list[str] = []
    for name, proof in sorted(proofs.items(), key=lambda it: it[1].end):
        lifetime = lifetimes[name]
        if len(lifetime.ids) > 1:
            yield Violation(Invariant.ONCE, proof, f"{name} has the ids {sorted(lifetime.ids)}")
        holders = [it for it in [*holders, name] if lifetimes[it].exists_until > proof.end]
        if len(holders) > limit:
            yield Violation(Invariant.QUOTA, proof, f"{holders} exceed {limit}")
        rivals = [it for it in holders if lifetime.address and lifetimes[it].address == lifetime.address]
        if len(rivals) > 1:
            yield Violation(Invariant.ADDRESS, proof, f"{rivals} have {lifetime.address}")


def check_right(operations: list[Operation]) -> Iterator[Violation]:
    """A successful use needs a grant that no revocation has certainly followed."""
    grants = [it for it in operations if it.action is Action.GRANT and it.may_apply]
    revocations = [it for it in operations if it.action is Action.REVOKE and it.is_ok]
    for use in (it for it in operations if it.action is Action.USE and it.is_ok):
        granted_until = [grant.end if grant.is_ok else inf for grant in grants if grant.start <= use.end]
        if not granted_until:
            yield Violation(Invariant.MISSING_RIGHT, use, "was permitted")
        elif removals := [it.end for it in revocations if max(granted_until) < it.start and it.end < use.start]:
            yield Violation(
                Invariant.REMOVED_RIGHT, use, f"was sent {use.start - min(removals):.2f} s after the removal"
            )
