"""Installs Heat beside a cell as docs/operator/heat.md says. A project's member then creates, updates and deletes `shop.yaml`.

    walk.py BINARY HOME DIRECTORY PORT

The cell's guests are fake, so this script runs the server's user data, which signals the wait condition.
"""

import base64
import json
import secrets
import shlex
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from string import Template
from typing import Any

import openstack
import yaml
from openstack.connection import Connection

import mariadb
from cell_lab import read_blocks
from processes import ENVIRONMENT, run, wait_for

PAGE = "operator/heat.md"
HERE = Path(__file__).parent
PROGRAMS = Path(sys.executable).parent
WAIT_SECONDS = 300


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{what}: found {found!r}, expected {expected!r}")
    print(f"passed  {what}", flush=True)


def register(binary: Path, home: Path, port: int, directory: Path) -> None:
    """Runs the page's commands, with `directory` in place of /etc/heat."""
    script = "".join(read_blocks(PAGE, "Register Heat") + read_blocks(PAGE, "Configure Heat"))
    script = script.replace(
        "https://heat.example.com:8004", f"http://127.0.0.1:{port} --ca-path /etc/heat/mainstay-ca.crt"
    )
    script = script.replace("/etc/heat", shlex.quote(str(directory)))
    variables = {"MAINSTAY_HOME": str(home), "PATH": f"{binary.parent}:{ENVIRONMENT['PATH']}"}
    with tempfile.TemporaryDirectory() as scratch:
        run("bash", "-ec", script, env=variables, cwd=Path(scratch))


def prepare_tenant(admin: Connection, password: str) -> Connection:
    """An external network, an image and a flavor, and a member of a new project."""
    provider = {"provider_network_type": "flat", "provider_physical_network": "physnet1"}
    network = admin.network.create_network(name="outside", is_router_external=True, **provider)
    admin.network.create_subnet(network_id=network.id, cidr="203.0.113.0/24", ip_version=4, is_dhcp_enabled=False)
    formats = {"disk_format": "raw", "container_format": "bare"}
    admin.image.create_image("shop", data=bytes(1 << 20), visibility="public", wait=True, **formats)
    admin.compute.create_flavor(name="shop", vcpus=1, ram=128, disk=1)
    project = admin.identity.create_project(name="shop", domain_id="default")
    user = admin.identity.create_user(name="shop", password=password, domain_id="default")
    admin.identity.assign_project_role_to_user(project, user, admin.identity.find_role("member"))
    return admin.connect_as(username="shop", password=password, project_name="shop")


def configure(directory: Path, database_url: str) -> None:
    values = {
        "database": database_url,
        "encryption_key": secrets.token_hex(16),
        "paste": PROGRAMS.parent / "etc/heat/api-paste.ini",
    }
    (directory / "heat.conf").write_text(Template((HERE / "heat.conf").read_text()).substitute(values))


@contextmanager
def heat(port: int, directory: Path) -> Iterator[None]:
    configuration = directory / "heat.conf"
    with (directory / "heat.log").open("w") as log:
        options = ["--config-file", str(configuration)]
        subprocess.run([PROGRAMS / "heat-manage", *options, "db_sync"], stdout=log, stderr=log, check=True)
        service = subprocess.Popen([sys.executable, HERE / "service.py", str(port), *options], stdout=log, stderr=log)

        def listens() -> bool:
            if service.poll() is not None:
                raise RuntimeError(f"Heat exited with {service.returncode}")
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            wait_for("Heat to listen", listens, WAIT_SECONDS)
            yield
        finally:
            service.kill()
            service.wait()


def settle(tenant: Connection, stack: str, action: str) -> dict[str, str]:
    """Waits for the end of a stack's action, and returns its outputs."""

    def finished() -> Any:
        found = tenant.orchestration.get(f"/stacks/shop/{stack}").json()["stack"]
        return found if found["stack_status"] in (f"{action}_COMPLETE", f"{action}_FAILED") else None

    found = wait_for(f"the end of {action}", finished, WAIT_SECONDS)
    status = found["stack_status"]
    expect(
        f"stack {action.lower()}", found["stack_status_reason"] if "FAILED" in status else status, f"{action}_COMPLETE"
    )
    return {output["output_key"]: output["output_value"] for output in found.get("outputs", [])}


def signal(admin: Connection, tenant: Connection, port: int) -> None:
    server = wait_for("the server", lambda: next(tenant.compute.servers(status="ACTIVE"), None), WAIT_SECONDS)
    command = shlex.split(base64.b64decode(admin.compute.get_server(server.id).user_data).decode())
    expect("the signal's address", command[-1].split("/")[2], f"127.0.0.1:{port}")
    body = json.dumps({"status": "SUCCESS", "id": "shop", "data": "ready"})
    subprocess.run(
        [*command, "--noproxy", "*", "--fail", "--silent", "-o", "/dev/null", "--data-binary", body], check=True
    )


def check_resources(tenant: Connection, address: str, size: int, algorithm: str, member_port: int) -> None:
    (server,), (volume,) = tenant.compute.servers(), tenant.block_storage.volumes()
    expect("volume", (volume.size, [it["server_id"] for it in volume.attachments]), (size, [server.id]))
    (balancer,), (pool,) = tenant.load_balancer.load_balancers(), tenant.load_balancer.pools()
    expect("load balancer", (balancer.provisioning_status, pool.lb_algorithm), ("ACTIVE", algorithm))
    expect("members", [member.protocol_port for member in tenant.load_balancer.members(pool)], [member_port])
    expect(
        "floating IP",
        [(it.floating_ip_address, it.port_id) for it in tenant.network.ips()],
        [(address, balancer.vip_port_id)],
    )


def walk(admin: Connection, tenant: Connection, port: int) -> None:
    template = (HERE / "shop.yaml").read_text()
    parameters: dict[str, object] = {"external_network": "outside", "image": "shop", "flavor": "shop"}
    stack = tenant.orchestration.create_stack(name="shop", template=template, parameters=parameters).id
    signal(admin, tenant, port)
    outputs = settle(tenant, stack, "CREATE")
    expect("wait condition", json.loads(outputs["signal"]), {"shop": "ready"})
    check_resources(tenant, outputs["address"], 1, "ROUND_ROBIN", 8080)

    parameters |= {"volume_size": 2, "algorithm": "LEAST_CONNECTIONS", "member_port": 8081}
    body = {"template": template, "parameters": parameters}
    tenant.orchestration.put(f"/stacks/shop/{stack}", json=body, raise_exc=True)
    settle(tenant, stack, "UPDATE")
    check_resources(tenant, outputs["address"], 2, "LEAST_CONNECTIONS", 8081)

    tenant.orchestration.delete(f"/stacks/shop/{stack}", raise_exc=True)
    settle(tenant, stack, "DELETE")
    domain = admin.identity.find_domain("heat").id
    expect("stack users", [user.name for user in admin.identity.users(domain_id=domain)], ["heat_domain_admin"])
    remaining = [
        tenant.compute.servers(),
        tenant.block_storage.volumes(),
        tenant.load_balancer.load_balancers(),
        tenant.network.ports(),
    ]
    expect("remaining resources", [resource.id for kind in remaining for resource in kind], [])


def main() -> None:
    binary, home, directory = map(Path, sys.argv[1:4])
    port = int(sys.argv[4])
    cloud = yaml.safe_load((home / "clouds.yaml").read_text())["clouds"]["mainstay"]
    admin = openstack.connect(load_yaml_config=False, load_envvars=False, **cloud)
    with mariadb.start("heat", directory) as database_url:
        configure(directory, database_url)
        register(binary, home, port, directory)
        tenant = prepare_tenant(admin, secrets.token_hex(16))
        with heat(port, directory):
            # A repetition must not disturb the running Heat.
            repeated = json.loads(run(binary, "service", "add", "heat", "--json", "--home", home))
            expect("changes of a repeated registration", repeated["changes"], [])
            walk(admin, tenant, port)


if __name__ == "__main__":
    main()
