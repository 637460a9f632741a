"""Chooses and runs the steps of one walk in a new cell."""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from random import Random

import actions
import attributes
import guests
import kinds
import outages
from kinds import KINDS
from lab import COMPUTE, Json, Lab, RefusedError, User
from moves import MOVES, WEIGHTS, purge_and_undo
from turn import Step, Turn

SERVERS_MAX = 3
# After these, a guest's disks or slots may rightly differ.
REPLACING = {"rebuild, roll back", "revert a resize", "evacuate", "detach a volume", "detach a NIC"}
# States that last for only one step, in which a server gets all forbidden actions and then an allowed one.
WHILE_BUILDING = "act while building"
WHILE_LOST = "act while lost"
# The same in its present state.
TRY_ALL = "try all actions"
# For the pairs that the first walks have missed, and for actions that few servers can take: one needs an ISO image,
# and a local volume prevents the other.
ON_NEW_SERVER = "act on a new server"
DEMANDING = ["eject the image", "evacuate"]
# The action that leads from `active` to each state. An administrator sets the last one.
ENTRIES = {
    "active": "hard reboot",
    "stopped": "stop",
    "paused": "pause",
    "suspended": "suspend",
    "resized": "resize",
    "rescued": "rescue",
    "failed": "",
}
# It needs an empty project.
FILL = "fill all attributes"


class Coverage:
    """Steps by a server's state and its action, or by a subject and its move. Rarely chosen pairs are preferred."""

    def __init__(self) -> None:
        self.chosen: Counter[tuple[str, str]] = Counter()
        self.reached: Counter[tuple[str, str]] = Counter()
        # The state to which an allowed action has last led.
        self.results: dict[tuple[str, str], str] = {}
        self.walks = 0

    def list_missing(self, state: str) -> list[str]:
        return [action for action in actions.ALLOWED if not self.reached[state, action]]

    def weigh(self, state: str, action: str) -> float:
        """Also prefers a pair that was not reached, and an action that leads to a state with such pairs."""
        result = self.results.get((state, action), state)
        is_promising = not self.reached[state, action] or (result != state and self.list_missing(result))
        return 1 / (1 + self.chosen[state, action]) ** 2 + (0.1 if is_promising else 0)


def list_servers(user: User) -> list[Json]:
    return sorted(user.call("GET", f"{COMPUTE}/servers/detail"), key=lambda server: server["name"])


class Walk:
    def __init__(self, lab: Lab, coverage: Coverage, has_guests: bool) -> None:
        self.lab = lab
        self.coverage = coverage
        self.has_guests = has_guests
        self.steps: list[Step] = []
        # The last report of each guest.
        self.devices: dict[str, dict[str, guests.Device]] = {}
        self.blank_servers: set[str] = set()
        self.kinds: list[str] = lab.operate("project", "show", "admin")["kinds"]
        assert set(self.kinds) == set(KINDS), f"the registry has other kinds: {set(self.kinds) ^ set(KINDS)}"
        assert set(actions.ALLOWED) == set(actions.ACTIONS), "the table has other actions"

    def choose_steps(self, random: Random, count: int) -> Iterator[Step]:
        # In half of the walks, the random steps begin with a resource of each kind.
        if self.coverage.walks % 2 == 0:
            yield Step(FILL, 0, 0)
        self.coverage.walks += 1
        for _ in range(count):
            yield self.choose_step(random)
        for move in ("purge and undo", "purge"):
            yield from (Step(move, tenant, 0) for tenant in range(len(self.lab.tenants)))

    def choose_step(self, random: Random) -> Step:
        # One project gets most steps, so that its resources meet.
        tenant = random.choice([0, 0, 0, 1])
        seed = random.randrange(10**8)
        servers = list_servers(self.lab.tenants[tenant])
        if len(servers) < SERVERS_MAX and random.random() < 0.1:
            return Step("create", tenant, seed, "server")
        if servers and random.random() < 0.02:
            return Step(random.choice([WHILE_BUILDING, WHILE_LOST]), tenant, seed, random.choice(servers)["name"])
        # A local volume prevents an evacuation.
        movable = [it for it in servers if it["hostId"] and not it["os-extended-volumes:volumes_attached"]]
        if movable and self.coverage.list_missing("lost") and random.random() < 0.05:
            return Step(WHILE_LOST, tenant, seed, random.choice(movable)["name"])
        pairs = [(state, action) for action in DEMANDING for state in actions.ALLOWED[action] if state in ENTRIES]
        missing = [(state, action) for state in ENTRIES for action in self.coverage.list_missing(state)]
        if self.coverage.walks < 3:
            missing = [pair for pair in missing if pair in pairs]
        if random.random() < (0.08 if missing else 0.003):
            return Step(ON_NEW_SERVER, tenant, seed, ": ".join(random.choice(missing or pairs)))
        if servers and random.random() < 0.6:
            server = random.choice(servers)
            state = actions.find_state(server)
            # The only allowed action of a server without a host ends that state.
            is_untried = any(state not in actions.ALLOWED[it] for it in self.coverage.list_missing(state))
            if state == "never placed" or (is_untried and random.random() < 0.5):
                return Step(TRY_ALL, tenant, seed, server["name"])
            allowed = [action for action, states in actions.ALLOWED.items() if state in states]
            candidates = random.choice([allowed, allowed, list(actions.ALLOWED)])
            [action] = random.choices(candidates, [self.coverage.weigh(state, it) for it in candidates])
            self.coverage.chosen[state, action] += 1
            return Step(action, tenant, seed, server["name"])
        [move] = random.choices(list(WEIGHTS), list(WEIGHTS.values()))
        return Step(
            move,
            tenant,
            seed,
            random.choice([*self.kinds, "volume", "volume", "network", "subnet"]) if move == "create" else "",
        )

    def run(self, step: Step) -> str:
        """Returns the outcome, for the log."""
        self.steps.append(step)
        turn = Turn(self.lab, step)
        outcome = "done"
        try:
            self.perform(step, turn)
        except RefusedError as refusal:
            outcome = f"refused: {refusal}"
        self.lab.audit()
        if self.has_guests and outcome == "done":
            self.check_guests(step, turn.user)
        return outcome

    def perform(self, step: Step, turn: Turn) -> None:
        if step.move in MOVES:
            MOVES[step.move](turn)
            self.coverage.reached[step.subject, step.move] += 1
            return
        if step.move == FILL:
            attributes.fill(turn)
            status = str(self.lab.operate("status"))
            assert "deleted project" not in status, f"a resource counts as that of a deleted project: {status}"
            purge_and_undo(turn)
            return
        if step.move == WHILE_BUILDING:
            self.act_while_building(turn)
            return
        if step.move == ON_NEW_SERVER:
            state, action = step.subject.split(": ")
            self.act_on_new_server(turn, state, action)
            return
        server = turn.choose([it for it in list_servers(turn.user) if it["name"] == step.subject])
        if step.move == WHILE_LOST:
            self.act_while_lost(turn, server["id"])
        elif step.move == TRY_ALL:
            self.try_all_actions(turn, f"{COMPUTE}/servers/{server['id']}", actions.find_state(server))
        else:
            self.act(turn, server, step.move)

    def act(self, turn: Turn, server: Json, action: str) -> None:
        state = actions.find_state(server)
        actions.perform(turn, server, action)
        self.coverage.reached[state, action] += 1
        if state in actions.ALLOWED[action] and action != "delete":
            self.coverage.results[state, action] = actions.find_state(
                turn.user.call("GET", f"{COMPUTE}/servers/{server['id']}")
            )
        if action in REPLACING and state in actions.ALLOWED[action]:
            self.devices.pop(server["id"], None)
        if action == "shelve" and state in actions.ALLOWED[action] and server["id"] in self.devices:
            # As in Nova, it empties these disks.
            known = self.devices[server["id"]]
            self.devices[server["id"]] = {it: known[it] for it in known if not it.startswith(("ephemeral", "swap"))}

    def try_all_actions(self, turn: Turn, path: str, state: str) -> None:
        server = turn.user.call("GET", path)
        if actions.find_state(server) != state:
            raise RefusedError(f"it is not {state}")
        allowed = [action for action, states in actions.ALLOWED.items() if state in states]
        for action in [*(it for it in actions.ALLOWED if it not in allowed), turn.choose(allowed)]:
            with suppress(RefusedError):
                self.act(turn, server, action)

    def act_while_building(self, turn: Turn) -> None:
        with outages.pause_agents(self.lab):
            body = {"server": kinds.describe_server(turn) | {"flavorRef": "plain"}}
            path = f"{COMPUTE}/servers/{turn.user.call('POST', f'{COMPUTE}/servers', body)['id']}"
            self.try_all_actions(turn, path, "building")

    def act_on_new_server(self, turn: Turn, state: str, action: str) -> None:
        image = self.lab.iso if action == "eject the image" else self.lab.image
        body = {"name": turn.name, "flavorRef": "plain", "imageRef": image, "networks": [{"uuid": turn.pick_network()}]}
        server = turn.user.call("POST", f"{COMPUTE}/servers", {"server": body})["id"]
        path = f"{COMPUTE}/servers/{server}"
        if image == self.lab.iso:
            # An undo may bring it back.
            self.blank_servers.add(server)
        try:
            self.lab.settle()
            if (
                self.has_guests
                and server not in self.blank_servers
                and turn.user.call("GET", path)["status"] == "ACTIVE"
            ):
                guests.read_devices(turn.user, server)
            if ENTRIES[state]:
                self.act(turn, turn.user.call("GET", path), ENTRIES[state])
            else:
                actions.post("os-resetState", {"state": "error"}, as_admin=True)(turn, path)
            self.act(turn, turn.user.call("GET", path), action)
        finally:
            # The action may have deleted it.
            turn.user.send("DELETE", path)

    def act_while_lost(self, turn: Turn, server: str) -> None:
        outages.lose_guest(self.lab, server)
        self.devices.pop(server, None)
        path = f"{COMPUTE}/servers/{server}"
        self.try_all_actions(turn, path, "lost")
        remaining = turn.user.send("GET", path)
        if remaining.status == 200 and actions.find_state(remaining.json()["server"]) == "lost":
            self.act(turn, remaining.json()["server"], "delete")

    def check_guests(self, step: Step, user: User) -> None:
        for server in list_servers(user):
            is_affected = not step.subject or server["name"] == step.subject or server["id"] not in self.devices
            # The replaced ephemeral disks of a volume-backed server return beside a blank root disk, which does not boot.
            if server["flavor"]["disk"] == 0:
                self.blank_servers.add(server["id"])
            if server["status"] == "ACTIVE" and is_affected and server["id"] not in self.blank_servers:
                devices = guests.read_devices(user, server["id"])
                guests.check(server["name"], self.devices.get(server["id"], {}), devices)
                self.devices[server["id"]] = devices
