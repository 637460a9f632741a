"""The operator's projects, users, roles, quotas and flavors."""

from chromium import until
from cloud import PASSWORD, Api, Cloud, Json
from person import Person
from sample import Sample

IDENTITY = "/identity/v3"
FLAVORS = "/compute/v2.1/flavors"
OPERATOR_PAGES = (
    "/projects",
    "/projects/{project}",
    "/projects/{project}/members",
    "/projects/{project}/usage",
    "/users",
    "/users/{user}",
    "/roles",
    "/roles/{role}",
    "/flavors",
    "/flavors/{flavor}",
)


def populate(cloud: Cloud, api: Api, sample: Sample) -> None:
    admin, name = cloud.admin, sample["name"]
    unique = f"{api.project[:6]} {name}"[:255].strip()
    sample["role"] = admin.create(f"{IDENTITY}/roles", name=unique, description=name)
    admin("PUT", f"{IDENTITY}/projects/{api.project}/users/{api.user}/roles/{sample['role']}")
    # A flavor's name must be printable.
    printable = "".join(filter(str.isprintable, unique)).strip()
    private = {"os-flavor-access:is_public": False}
    flavor = admin.create(FLAVORS, name=printable, description=name, vcpus=4, ram=8192, disk=40, **private)
    admin("POST", f"{FLAVORS}/{flavor}/action", {"addTenantAccess": {"tenant": api.project}})
    admin("POST", f"{FLAVORS}/{flavor}/os-extra_specs", {"extra_specs": {"team": name}})
    sample["flavor"] = flavor


def fill(cloud: Cloud, _api: Api, count: int) -> None:
    for number in range(count // 10):
        cloud.admin.create(f"{IDENTITY}/projects", name=f"team-{number}")
        cloud.admin.create(f"{IDENTITY}/users", name=f"user-{number}")


def named(cloud: Cloud, collection: str, name: str) -> Json:
    return next(iter(cloud.admin("GET", f"{IDENTITY}/{collection}?name={name}")[collection]), None)


def roles_in(cloud: Cloud, project: str) -> list[tuple[str, str]]:
    found = cloud.admin("GET", f"{IDENTITY}/role_assignments?scope.project.id={project}&include_names=1")
    return sorted((it["user"]["name"], it["role"]["name"]) for it in found["role_assignments"])


def choose_account(me: Person, label: str, name: str) -> None:
    """A long list of projects or users has to be searched."""
    field = me.field(label)
    until(f"the options of {label}", lambda: me.script("return arguments[0].length > 1", field))
    for box in me.script("return [...arguments[0].parentNode.querySelectorAll('[type=search]')]", field):
        box.send_keys(name)
    me.fills({label: name})


def identity(cloud: Cloud, me: Person) -> None:
    domain = cloud.admin.create(f"{IDENTITY}/domains", name="Partners")
    me.logs_in_as_operator()
    me.goes("Projects")
    me.does("New project", {"Name": " orchard ", "Description": "Apples"})
    me.sees("Apples", "Compute quotas")
    project = named(cloud, "projects", "orchard")["id"]

    me.goes("Users")
    me.opens("New user")
    me.fills({"Name": "olive", "Password": PASSWORD, "Confirm password": "other"})
    until("the rejection", lambda: me.rejection("Confirm password") == "The passwords differ.")
    choose_account(me, "Project", "orchard")
    me.submits({"Confirm password": PASSWORD})
    me.sees_row("orchard", "member")
    olive = Api(cloud, "olive", PASSWORD, "orchard")
    me.does("Edit", {"Email": "olive@example.org"})
    me.sees("olive@example.org")
    me.does("Disable")
    me.is_in_state("Disabled")
    assert not named(cloud, "users", "olive")["enabled"]
    me.picks("Enable")
    me.is_in_state("Enabled")
    me.does("Set password", {"Password": " Another horse 2", "Confirm password": " Another horse 2"})
    olive = Api(cloud, "olive", " Another horse 2", "orchard")

    me.goes("Users")
    me.does("New user", {"Name": "oscar", "Password": PASSWORD, "Confirm password": PASSWORD, "Domain": "Partners"})
    me.sees("Partners", "no role")
    assert named(cloud, "users", "oscar")["domain_id"] == domain
    me.goes("Roles")
    me.does("New role", {"Name": "auditor"})
    me.open(f"/projects/{project}/members")
    me.opens("Add member")
    assert me.rejection("User"), "a user is chosen by default"
    choose_account(me, "User", "oscar")
    assert me.value("User") == "oscar (Partners)"
    me.submits({"Role": "auditor"})
    me.sees_row("oscar", "Partners", "auditor")
    assert roles_in(cloud, project) == [("olive", "member"), ("oscar", "auditor")]
    me.presses("auditor")
    me.sees_row("oscar", "orchard")
    me.does("Remove", row="oscar")
    me.sees("This role is not assigned.")
    assert roles_in(cloud, project) == [("olive", "member")]
    me.does("Delete")
    until("the role's deletion", lambda: not named(cloud, "roles", "auditor"))

    quotas(cloud, me, project)

    network = olive.create("/network/v2.0/networks", name="left over")
    me.opens("Delete")
    me.sends({"Confirmation": "orchard"})
    me.sees_error("still has resources", "Networks: 1")
    olive("DELETE", f"/network/v2.0/networks/{network}")
    me.presses("Cancel")
    me.does("Disable")
    me.is_in_state("Disabled")
    me.does("Delete", {"Confirmation": "orchard"})
    assert not named(cloud, "projects", "orchard")
    me.open(f"/users/{olive.user}")
    me.does("Delete")
    assert not named(cloud, "users", "olive")

    # The operator cannot remove its own access.
    for path in (f"/projects/{cloud.admin.project}", f"/users/{cloud.admin.user}"):
        me.open(path)
        me.sees("The emergency login uses this")
        buttons = me.script("return document.querySelector('.heading .actions').textContent")
        assert not any(word in buttons for word in ("Disable", "Delete", "More")), buttons
    menus = "return [...document.querySelectorAll('tbody tr')].filter((it) => !it.querySelector('.more')).length"
    me.sees_row("System", "admin")
    assert me.script(menus) == 1


def quotas(cloud: Cloud, me: Person, project: str) -> None:
    def compute() -> Json:
        return cloud.admin("GET", f"/compute/v2.1/os-quota-sets/{project}")["quota_set"]

    before = compute()
    me.open(f"/projects/{project}")
    me.opens("Edit Compute quotas")
    me.fills({"Memory": "lots"})
    until("the rejection", lambda: me.rejection("Memory").startswith("Enter a whole number"))
    me.fills({"Memory": "16"})
    until("the rejection", lambda: me.rejection("Memory").startswith("Add a unit"))
    me.submits({"Servers": "1,000", "vCPUs": " Unlimited", "Memory": "1.5 tb"})
    assert compute() == before | {"instances": 1000, "cores": -1, "ram": 1536 * 1024}
    me.sees("of 1,000", "of 1.5 TiB")
    me.does("Edit Volume quotas", {"Storage": "2T", "Backups": "0"})
    volume = cloud.admin("GET", f"/volume/v3/os-quota-sets/{project}")["quota_set"]
    assert (volume["gigabytes"], volume["backups"]) == (2048, 0)
    me.does("Edit Network quotas", {"Floating IPs": "3"})
    assert cloud.admin("GET", f"/network/v2.0/quotas/{project}")["quota"]["floatingip"] == 3
    me.does("Edit Load balancer quotas", {"Load balancers": "-1"})
    assert cloud.admin("GET", f"/load-balancer/v2/lbaas/quotas/{project}")["quota"]["loadbalancer"] == -1
    me.does("Reset Compute quotas")
    assert compute() == before


def flavors(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("fay", "florist")

    def visible() -> Json:
        return next((it for it in api("GET", f"{FLAVORS}/detail")["flavors"] if it["name"] == "oven"), None)

    me.logs_in_as_operator()
    me.goes("Flavors")
    me.opens("New flavor")
    me.fills({"Name": "oven", "vCPUs": "3", "Memory": "1,5 GB", "Root disk": "10g", "Visibility": "Private"})
    choose_account(me, "Project", "florist")
    me.submits()
    me.sees_row("florist")
    flavor = visible()
    assert [flavor[key] for key in ("vcpus", "ram", "disk", "os-flavor-access:is_public")] == [3, 1536, 10, False]
    me.opens("Add extra spec")
    me.sends({"Key": "hw:cpu_policy", "Value": "fast"})
    me.sees_error("hw:cpu_policy")
    me.submits({"Value": "shared"})
    me.does("Edit", {"Value": "dedicated"}, row="hw:cpu_policy")
    assert visible()["extra_specs"] == {"hw:cpu_policy": "dedicated"}
    me.does("Remove", row="hw:cpu_policy")
    assert visible()["extra_specs"] == {}
    me.does("Remove", row="florist")
    assert not visible()
    me.opens("Add project")
    choose_account(me, "Project", "florist")
    me.submits()
    assert visible()
    me.goes("Flavors")
    me.searches("OVEN")
    me.sees_column("Name", ["oven"])
    me.does("Delete", row="oven")
    assert not visible()


PARTS = {"identity": identity, "flavors": flavors}
