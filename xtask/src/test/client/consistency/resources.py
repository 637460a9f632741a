"""The checker's registers, collections and rights, as requests to the OpenStack APIs."""

import itertools
from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any

from api import IDENTITY, Api, Reply, Request
from cell_lab import token_of
from history import Action, Operation, Outcome, Resource
from network import HOSTS

NUMBERS = itertools.count()


def generate_name() -> str:
    return f"x{next(NUMBERS)}"


@dataclass
class Register:
    """The description of a network."""

    api: Api
    path: str
    token: str

    def read(self, host: int) -> Operation:
        operation, reply = self.api.record(host, Request("GET", self.path, self.token), Action.READ, "register")
        assert reply.status != 404, operation.summary
        if operation.is_ok:
            operation.value = reply.json()["network"]["description"]
            operation.version = reply.json()["network"]["revision_number"]
        return operation

    def update(self, host: int) -> bool:
        """Replaces the version that it has read, and returns whether that was acknowledged."""
        current = self.read(host)
        if not current.is_ok:
            return False
        value = generate_name()
        condition = {"If-Match": f"revision_number={current.version}"}
        request = Request("PUT", self.path, self.token, {"network": {"description": value}}, condition)
        operation, _ = self.api.record(host, request, Action.WRITE, "register")
        operation.value = value
        operation.replaced_version = current.version
        operation.version = current.version + 1
        return operation.is_ok


def parse_resource(body: Any) -> Resource:
    return Resource(body["name"], ",".join(it["ip_address"] for it in body.get("fixed_ips", [])), body["id"])


@dataclass
class Collection:
    """A project's resources of one type."""

    api: Api
    key: str
    path: str
    token: str
    attributes: Mapping[str, object] = field(default_factory=dict)
    query: str = ""
    # Its quota, or the number of its addresses.
    limit: int | None = None
    # The addresses for which half of the creates compete. The others leave the choice to the cell.
    addresses: list[str] = field(default_factory=list)
    # A deletion takes effect after its response.
    is_asynchronous: bool = False

    @property
    def plural(self) -> str:
        return self.path.rsplit("/", 1)[1].replace("-", "_")

    def create(self, host: int, random: Random, **attributes: object) -> Operation:
        """Half of the creates have an idempotency key, and are retried at the next host after an unknown outcome."""
        name = generate_name()
        singular = self.plural[:-1]
        if self.addresses and random.random() < 0.5:
            attributes.setdefault("fixed_ips", [{"ip_address": random.choice(self.addresses)}])
        headers = {"Idempotency-Key": name} if random.random() < 0.5 else {}
        body = {singular: {"name": name, **self.attributes, **attributes}}
        request = Request("POST", self.path, self.token, body, headers)
        for target in (host, host % len(HOSTS) + 1):
            operation, reply = self.api.record(target, request, Action.CREATE, self.key)
            operation.value = name
            if operation.is_ok:
                operation.resources = [parse_resource({"name": name, **reply.json()[singular]})]
            if operation.outcome is not Outcome.UNKNOWN or not headers:
                break
        return operation

    def delete(self, host: int, resource: Resource) -> None:
        request = Request("DELETE", f"{self.path}/{resource.id}", self.token)
        operation, _ = self.api.record(host, request, Action.DELETE, self.key)
        operation.value = resource.name
        if self.is_asynchronous and operation.is_ok:
            operation.outcome = Outcome.UNKNOWN

    def read(self, host: int) -> Operation:
        request = Request("GET", self.path + self.query, self.token)
        operation, reply = self.api.record(host, request, Action.LIST, self.key)
        if operation.is_ok:
            operation.resources = [parse_resource(body) for body in reply.json()[self.plural]]
        return operation

    def churn(self, host: int, random: Random) -> None:
        """Stays near the limit, where hosts compete for the last unit."""
        self.create(host, random)
        listed = self.read(host).resources
        if listed and len(listed) >= (self.limit or 0) and random.random() < 0.7:
            self.delete(host, random.choice(listed))

    def clear(self, host: int) -> bool:
        """Deletes all resources, and returns whether there were none."""
        listing = self.read(host)
        for resource in listing.resources:
            self.delete(host, resource)
        return listing.is_ok and not listing.resources


@dataclass
class Assignment:
    """A role of a user in a project, and a token that depends on it."""

    api: Api
    path: str
    admin_token: str
    token: str = ""

    def record(self, host: int, request: Request, action: Action) -> Reply:
        return self.api.record(host, request, action, self.path)[1]

    def grant(self, host: int) -> bool:
        return self.record(host, Request("PUT", self.path, self.admin_token), Action.GRANT).outcome is Outcome.OK

    def revoke(self, host: int) -> bool:
        return self.record(host, Request("DELETE", self.path, self.admin_token), Action.REVOKE).outcome is Outcome.OK

    def read_users(self, host: int) -> bool:
        return self.record(host, Request("GET", f"{IDENTITY}/users", self.token), Action.USE).outcome is Outcome.OK

    def validate(self, host: int) -> None:
        """Checks the token as a service beside the cell does. No handler reads the store for that."""
        subject = {"X-Subject-Token": self.token}
        self.record(host, Request("GET", f"{IDENTITY}/auth/tokens?nocatalog", self.token, None, subject), Action.USE)

    def reassign(self, host: int) -> None:
        """The user assigns the role again. Only for a revoked assignment: the history does not count it as a grant."""
        self.record(host, Request("PUT", self.path, self.token), Action.USE)


@dataclass
class Deputy:
    """A user who repeatedly gains and loses the role `admin`."""

    api: Api
    id: str
    role: str
    unscoped_token: str
    admin_token: str

    def appoint(self, host: int) -> Assignment | None:
        """Each assignment has a new project, because one unanswered grant would excuse all later uses."""
        body = {"project": {"name": generate_name()}}
        created = self.api.send(host, Request("POST", f"{IDENTITY}/projects", self.admin_token, body))
        if created.outcome is not Outcome.OK:
            return None
        project = created.json()["project"]["id"]
        path = f"{IDENTITY}/projects/{project}/users/{self.id}/roles/{self.role}"
        assignment = Assignment(self.api, path, self.admin_token)
        if not assignment.grant(host):
            return None
        proof = {"methods": ["token"], "token": {"id": self.unscoped_token}}
        auth = {"auth": {"identity": proof, "scope": {"project": {"id": project}}}}
        login = self.api.send(host, Request("POST", f"{IDENTITY}/auth/tokens?nocatalog", "", auth))
        if login.outcome is not Outcome.OK:
            return None
        assignment.token = token_of(login)
        return assignment

    def cycle(self, host: int, random: Random) -> None:
        """One host revokes a role that another has just verified."""
        assignment = self.appoint(host)
        other = random.choice([it for it in HOSTS if it != host])
        if assignment and assignment.read_users(other) and assignment.revoke(host):
            if random.random() < 0.5:
                assignment.read_users(other)
            assignment.reassign(other)
