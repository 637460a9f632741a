"""The account page, the set-up of company logins, and read-only operators. The suite `sso` submits their forms."""

from selenium.webdriver.common.by import By

import areas
from cloud import PASSWORD, Api, Cloud
from look import ERROR, TWO_SCREENS, look
from person import Person
from sample import Sample
from totp import Authenticator

PAGES = ("/account",)
OPERATOR_PAGES = ("/logins",)
ACTIONS = """
    const all = document.querySelectorAll('main :is(.actions, td.tools, .empty) :is(button, [href*="/new"])');
    return [...all].map((it) => it.firstChild.textContent);"""
# The actions that change nothing, or only the user's own account.
HARMLESS = (
    "Apply",
    "Hour",
    "Day",
    "Check ",
    "Choose project",
    "Download ",
    "Export",
    "Show ",
    "Test",
    "Change password",
    "Add second factor",
)


def populate(cloud: Cloud, _api: Api, sample: Sample) -> None:
    """The provider is disabled, or the cell would report it as unreachable."""
    provider = {"enabled": False, "description": sample["name"], "oidc": {"issuer": cloud.url, "client_id": "console"}}
    path = f"/identity/v3/OS-FEDERATION/identity_providers/corp-{sample['server'][:8]}"
    cloud.admin("PUT", path, {"identity_provider": provider})
    group = cloud.admin.create("/identity/v3/groups", name=f"{sample['server'][:6]} {sample['name']}"[:64])
    cloud.operator("operator", "add", "--group", group, "--read-only")


def dialogs(cloud: Cloud, me: Person) -> None:
    cloud.admin.create("/identity/v3/users", name="olga", password=PASSWORD)
    me.logs_in("olga")
    me.sees("no role in any project")
    look(me, "no-project", TWO_SCREENS)
    cloud.operator("operator", "add", "olga")
    jobs = {
        "/account": ("Change password", "Add second factor"),
        "/logins": ("Add provider", "Add directory", "Add operator"),
    }
    for path, labels in jobs.items():
        me.open(path)
        for label in labels:
            me.opens(label)
            look(me, label.lower().replace(" ", "-"), TWO_SCREENS)
            me.presses("Cancel")


def recovery_code(cloud: Cloud, me: Person) -> None:
    cloud.tenant("rosa", "safe")
    me.logs_in("rosa")
    me.open("/account")
    me.opens("Add second factor")
    me.field("Passcode")
    device = Authenticator(me.dialog().find_element(By.CSS_SELECTOR, ".copyable code").text)
    me.submits({"Passcode": device.next_passcode(), "Current password": PASSWORD})
    me.sees("Store these recovery codes")
    look(me, "recovery-codes", TWO_SCREENS)
    code = me.reads_result()[0].split()[0]

    def log_in_with_the_code() -> None:
        me.presses("Log out")
        me.fills({"User": "rosa", "Password": PASSWORD + "\n"})
        me.fills({"Passcode": code.upper() + "\n"})

    log_in_with_the_code()
    me.sees("9 unused recovery codes")
    log_in_with_the_code()
    me.sees_error("was used already")


def read_only_operator(cloud: Cloud, me: Person) -> None:
    """Every page loads without a project, and offers no change."""
    sample = areas.populated(cloud, "read-only", "ida", "weavery", ["loom"])
    cloud.admin.create("/identity/v3/users", name="rita", password=PASSWORD)
    cloud.operator("operator", "add", "rita", "--read-only")
    me.logs_in("rita")
    me.sees("Read-only")
    look(me, "read-only-operator", TWO_SCREENS)
    for path in areas.pages(operator=True):
        me.open(path.format_map(sample))
        refused = me.script(
            "return performance.getEntriesByType('resource').filter((it) => it.responseStatus === 403).map((it) => it.name)"
        )
        offered = [label for label in me.script(ACTIONS) if not label.startswith(HARMLESS)]
        missing = me.script("return document.querySelector('h1').textContent.match(/not found|required|No project/)")
        me.findings += [f"{path}: {it}" for it in (me.script(ERROR), refused, offered, missing) if it]


PARTS = {"recovery-code": recovery_code, "login-dialogs": dialogs, "read-only-operator": read_only_operator}
