"""An administrator's Horizon tasks for a new team: project, user, members, quota, flavor, host aggregate."""

from browser import Browser, text

PROJECTS, USERS, FLAVORS, AGGREGATES = "/identity/", "/identity/users/", "/admin/flavors/", "/admin/aggregates/"
PROJECT, USER, FIRST_PASSWORD = "shop", "ann", "first-of-ann"
FLAVOR, AGGREGATE, HOST = "shop-small", "shop-hosts", "node-1"
MEMBER = (".available_members ul.nav", "a[href='#add_remove']")
CHOSEN = (".members ul.nav", "a[href='#add_remove']")
QUOTA = "9"
NETWORK_PARTS = ("network", "subnet", "port", "router", "floatingip", "security_group", "security_group_rule")


def create_project(admin: Browser) -> None:
    admin.create(PROJECTS, "Create Project", name=PROJECT, description="Sells things")
    admin.becomes(PROJECTS, PROJECT, "Sells things")


def create_user(admin: Browser) -> None:
    login = {"password": FIRST_PASSWORD, "confirm_password": FIRST_PASSWORD}
    admin.create(USERS, "Create User", name=USER, email="ann@example.org", **login)
    admin.becomes(USERS, USER, "ann@example.org")


def add_member(admin: Browser) -> None:
    admin.open(PROJECTS)
    admin.choose(PROJECT, "Manage Members")
    admin.take(USER, *MEMBER)
    admin.submit("Save")


def set_quota(admin: Browser) -> None:
    admin.open(PROJECTS)
    admin.choose(PROJECT, "Modify Quotas")
    admin.fill(instances=QUOTA, **dict.fromkeys(NETWORK_PARTS, QUOTA))
    admin.submit("Save")
    admin.says("Modified quotas of project")


def create_flavor(admin: Browser) -> None:
    admin.create(FLAVORS, "Create Flavor", name=FLAVOR, vcpus="1", memory_mb="96", disk_gb="1")
    admin.becomes(FLAVORS, FLAVOR, "96")


def create_aggregate(admin: Browser) -> None:
    admin.create(AGGREGATES, "Create Host Aggregate", name=AGGREGATE)
    admin.choose(AGGREGATE, "Manage Hosts")
    admin.take(HOST, *MEMBER)
    admin.submit("Save")
    admin.becomes(AGGREGATES, AGGREGATE, HOST)


def see_services(admin: Browser) -> None:
    """Each service shows the time since its last heartbeat."""
    admin.open("/admin/info/?tab=system_info__nova_services")
    silent = [text(row) for row in admin.all("#nova_services tbody tr") if "minute" not in text(row)]
    if silent or not admin.row("nova-compute"):
        raise AssertionError(f"no heartbeat: {silent}")


def delete_aggregate(admin: Browser) -> None:
    admin.open(AGGREGATES)
    admin.choose(AGGREGATE, "Manage Hosts")
    admin.take(HOST, *CHOSEN)
    admin.submit("Save")
    admin.remove(AGGREGATES, AGGREGATE, "Delete Host Aggregate")


PREPARES = {
    "create a project": create_project,
    "create a user": create_user,
    "add the user to the project": add_member,
    "set the project's quota": set_quota,
    "create a flavor": create_flavor,
    "create a host aggregate with a host": create_aggregate,
    "see the services' heartbeats": see_services,
}
CLEARS = {
    "delete the host aggregate": delete_aggregate,
    "delete the flavor": lambda admin: admin.remove(FLAVORS, FLAVOR, "Delete Flavor"),
    "delete the project": lambda admin: admin.remove(PROJECTS, PROJECT, "Delete Project"),
    "delete the user": lambda admin: admin.remove(USERS, USER, "Delete User"),
}
