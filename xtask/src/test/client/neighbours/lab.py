"""The tenants and servers of one part."""

from dataclasses import dataclass

from cell_lab import Cell, CellLab, read_blocks, token_of
from processes import Variables, wait_for

PASSWORD = "of-the-tenant"
REGION = "north"


@dataclass
class Tenant:
    """A user with one role in one project."""

    user_id: str
    project_id: str
    token: str
    openrc: dict[str, str]


def create_tenant(cell: Cell, project: str, role: str = "member") -> Tenant:
    admin = cell.fetch_admin_token()

    def ensure(kind: str, name: str, **fields: str) -> str:
        path = f"/identity/v3/{kind}s"
        found = cell.call("GET", f"{path}?name={name}", admin).json()[f"{kind}s"]
        record = found[0] if found else cell.call("POST", path, admin, {kind: {"name": name, **fields}}).json()[kind]
        return str(record["id"])

    user = f"{project}-{role}"
    project_id = ensure("project", project)
    user_id = ensure("user", user, password=PASSWORD)
    cell.call("PUT", f"/identity/v3/projects/{project_id}/users/{user_id}/roles/{ensure('role', role)}", admin).json()
    token = token_of(cell.log_in(user, PASSWORD, scope={"project": {"id": project_id}}))
    login = {"OS_USERNAME": user, "OS_PASSWORD": PASSWORD, "OS_PROJECT_NAME": project, "OS_CACERT": str(cell.ca_bundle)}
    return Tenant(user_id, project_id, token, cell.read_openrc() | login)


class Lab(CellLab):
    clients = "neighbours"

    def start_renamed_cell(self) -> Cell:
        """A cell whose region does not have the name that programs assume."""
        cell = self.start_cell()
        cell.mainstay("config", "set", "identity.region", REGION)
        wait_for("the region's name", lambda: cell.read_openrc()["OS_REGION_NAME"] == REGION)
        return cell

    def run_section(self, page: str, heading: str, env: Variables | None = None) -> str:
        """Runs the commands under a heading. The services' certificate names localhost."""
        script = "".join(read_blocks(page, heading))
        for host in ("objects", "dns"):
            script = script.replace(f"//{host}.example.com", "//localhost")
        return self.run_script(script, env or {})
