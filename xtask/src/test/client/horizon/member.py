"""A project member's Horizon tasks, from the key pair to the last deletion."""

from collections.abc import Callable

from administrator import FIRST_PASSWORD, FLAVOR, QUOTA, USER
from browser import Browser
from chromium import until

KEYS, GROUPS, IMAGES, NETWORKS = (
    "/project/key_pairs/",
    "/project/server_groups/",
    "/project/images/",
    "/project/networks/",
)
ROUTERS, SECURITY, INSTANCES = "/project/routers/", "/project/security_groups/", "/project/instances/"
CREDENTIALS = "/identity/application_credentials/"
KEY, GROUP, IMAGE, NETWORK, SUBNET, ROUTER, RULES = (
    "ann-key",
    "spread",
    "shop-image",
    "shop-net",
    "shop-subnet",
    "gate",
    "web",
)
CREDENTIAL, SERVER, RENAMED, SNAPSHOT = "robot", "shop-1", "shop-one", "shop-1-saved"
PASSWORD = "second-of-ann"
IMAGE_BYTES = 1 << 20
# Identifies the root volume, which has no name, and its snapshot.
ROOT_SIZE = "1GiB"


def change_password(ann: Browser) -> None:
    ann.open("/settings/password/")
    ann.fill(current_password=FIRST_PASSWORD, new_password=PASSWORD, confirm_password=PASSWORD)
    ann.press("[type=submit]", "Change")
    ann.login(USER, PASSWORD)


def create_key_pair(ann: Browser) -> None:
    """Horizon offers the private key once, as a download."""
    ann.create(KEYS, "Create Key Pair", name=KEY, key_type="SSH Key")
    # Some releases put its name in quotes, of which browsers make underscores.
    until("the private key", lambda: "PRIVATE KEY" in "".join(one.read_text() for one in ann.downloads.glob("*.pem*")))
    ann.becomes(KEYS, KEY, "ssh")


def create_server_group(ann: Browser) -> None:
    ann.open(GROUPS)
    ann.press("button", "Create Server Group")
    ann.fill(name=GROUP, policy="Soft Anti Affinity")
    ann.submit("Submit")
    ann.becomes(GROUPS, GROUP, "Soft Anti Affinity")


def upload_image(ann: Browser) -> None:
    file = ann.downloads / "shop.img"
    file.write_bytes(bytes(IMAGE_BYTES))
    ann.create(IMAGES, "Create Image", name=IMAGE, image_file=str(file), format="Raw")
    ann.becomes(IMAGES, IMAGE, "Active")
    ann.becomes(IMAGES, IMAGE, "1.00 MB")


def create_network(ann: Browser) -> None:
    ann.open(NETWORKS)
    ann.press(".btn", "Create Network")
    ann.fill(net_name=NETWORK)
    ann.press(".modal .btn", "Next »")
    ann.fill(subnet_name=SUBNET, cidr="10.77.0.0/24")
    ann.press(".modal .btn", "Next »")
    ann.submit("Create")
    ann.becomes(NETWORKS, NETWORK, f"{SUBNET} 10.77.0.0/24")


def create_router(ann: Browser) -> None:
    ann.create(ROUTERS, "Create Router", name=ROUTER)
    interfaces(ann)
    ann.press(".btn", "Add Interface")
    ann.fill(subnet_id=NETWORK)
    ann.submit("Submit")
    interfaces(ann)
    ann.says("10.77.0.1")


def interfaces(ann: Browser) -> None:
    ann.open(ROUTERS)
    ann.press("td a", ROUTER)
    ann.press("a", "Interfaces")


def create_security_group(ann: Browser) -> None:
    ann.create(SECURITY, "Create Security Group", name=RULES, description="What shops need")
    ann.open(SECURITY)
    ann.choose(RULES, "Manage Rules")
    ann.press(".btn", "Add Rule")
    ann.fill(rule_menu="Custom TCP Rule", port="443")
    ann.submit("Add")
    until("the rule", lambda: ann.row("443"))


def create_application_credential(ann: Browser) -> None:
    ann.open(CREDENTIALS)
    ann.press(".btn", "Create Application Credential")
    ann.fill(name=CREDENTIAL)
    ann.press(".modal .btn", "Create Application Credential")
    ann.press(".modal .btn", "Close")
    ann.becomes(CREDENTIALS, CREDENTIAL, "member")


def launch(ann: Browser, name: str, steps: dict[str, str], on_volume: bool) -> None:
    ann.open(INSTANCES)
    ann.press(".btn", "Launch Instance")
    ann.fill(name=name)
    ann.press(".modal .nav a", "Source")
    ann.press("[id='vol-create']", "Yes" if on_volume else "No")
    if on_volume:
        ann.press("[ng-model$='vol_delete_on_instance_delete']", "Yes")
    for step, choice in ({"Source": "tiny", "Flavor": FLAVOR, "Networks": NETWORK} | steps).items():
        ann.press(".modal .nav a", step)
        ann.take(choice, ".transfer-available tr", "button")
    ann.submit("Launch Instance")
    ann.becomes(INSTANCES, name, "Running")


def launch_instance(ann: Browser) -> None:
    launch(ann, SERVER, {"Security Groups": RULES, "Server Groups": GROUP}, on_volume=True)


def see_quota(ann: Browser) -> None:
    ann.open("/project/")
    for one in ("Instances", "Networks", "Routers"):
        ann.says(f"{one}\nUsed 1 of {QUOTA}")


def see_instance(ann: Browser) -> None:
    ann.open(INSTANCES)
    ann.press("td a", SERVER)
    # The wizard takes a key pair by itself if it is the only one.
    for chosen in (KEY, FLAVOR, RULES, "tiny"):
        ann.says(chosen)
    ann.press("a", "Log")
    ann.says("login:")


def change(action: str, state: str, then: str, asked: bool = False, name: str = SERVER) -> Callable[[Browser], None]:
    """An action on the instance, after which its row says this state and offers that action. Some are asked about first."""

    def do(ann: Browser) -> None:
        ann.open(INSTANCES)
        (ann.act if asked else ann.choose)(name, action)
        ann.is_well()
        ann.becomes(INSTANCES, name, state, then)

    return do


def take_snapshot(ann: Browser) -> None:
    ann.open(INSTANCES)
    ann.choose(SERVER, "Create Snapshot")
    ann.fill(name=SNAPSHOT)
    ann.submit("Create Snapshot")
    ann.becomes(IMAGES, SNAPSHOT, "Active")


def rename(ann: Browser) -> None:
    ann.open(INSTANCES)
    ann.choose(SERVER, "Edit Instance")
    ann.fill(name=RENAMED)
    ann.submit("Save")
    ann.becomes(INSTANCES, RENAMED, "Running")


def delete_interface(ann: Browser) -> None:
    interfaces(ann)
    ann.act("10.77.0.1", "Delete Interface")


MAKES = {
    "change the own password": change_password,
    "create a key pair": create_key_pair,
    "create a server group": create_server_group,
    "upload an image": upload_image,
    "create a network with a subnet": create_network,
    "create a router with an interface": create_router,
    "create a security group with a rule": create_security_group,
    "create an application credential": create_application_credential,
    "launch an instance": launch_instance,
}
USES = {
    "see the quota in use": see_quota,
    "see its details and its log": see_instance,
    "pause": change("Pause Instance", "Paused", "Resume Instance"),
    "resume": change("Resume Instance", "Running", "Pause Instance"),
    "lock": change("Lock Instance", "Running", "Unlock Instance"),
    "unlock": change("Unlock Instance", "Running", "Lock Instance"),
    "reboot": change("Soft Reboot Instance", "Running", "Pause Instance", asked=True),
    "reboot hard": change("Hard Reboot Instance", "Running", "Pause Instance", asked=True),
    "stop": change("Shut Off Instance", "Shut Down", "Start Instance", asked=True),
    "start": change("Start Instance", "Running", "Shut Off Instance"),
    "take a snapshot": take_snapshot,
    "rename": rename,
}
CLEARS = {
    "delete the instance": lambda ann: ann.remove(INSTANCES, RENAMED, "Delete Instance"),
    "delete the snapshot": lambda ann: ann.remove(IMAGES, SNAPSHOT, "Delete Image"),
    # The image of a server on a volume refers to a volume snapshot, which outlives it and retains the volume.
    "delete the volume's snapshot": lambda ann: ann.remove("/project/snapshots/", ROOT_SIZE, "Delete Volume Snapshot"),
    "delete the root volume": lambda ann: ann.remove("/project/volumes/", ROOT_SIZE, "Delete Volume"),
    "delete the image": lambda ann: ann.remove(IMAGES, IMAGE, "Delete Image"),
    "delete the router's interface": delete_interface,
    "delete the router": lambda ann: ann.remove(ROUTERS, ROUTER, "Delete Router"),
    "delete the network": lambda ann: ann.remove(NETWORKS, NETWORK, "Delete Network"),
    "delete the security group": lambda ann: ann.remove(SECURITY, RULES, "Delete Security Group"),
    "delete the server group": lambda ann: ann.remove(GROUPS, GROUP, "Delete Server Group"),
    "delete the key pair": lambda ann: ann.remove(KEYS, KEY, "Delete Key Pair"),
    "delete the application credential": lambda ann: ann.remove(
        CREDENTIALS, CREDENTIAL, "Delete Application Credential"
    ),
}
