"""Installs Heat beside a cell as docs/operator/heat.md says. A project's member then creates, updates and deletes `shop.yaml`.

    walk.py CLOUDS_YAML PORT DIRECTORY

The cell's guests are fake, so this script runs the server's user data, which signals the wait condition.
"""

import base64
import getpass
import json
import secrets
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from string import Template
from typing import Any

import openstack
import yaml
from openstack.connection import Connection

HERE = Path(__file__).parent
PROGRAMS = Path(sys.executable).parent
WAIT_SECONDS = 300


def wait_for(what: str, probe: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + WAIT_SECONDS
    while not (found := probe()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {WAIT_SECONDS} s for {what}")
        time.sleep(0.5)
    return found


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{what}: found {found!r}, expected {expected!r}")
    print(f"passed  {what}", flush=True)


def register(admin: Connection, port: int, password: str) -> None:
    """Heat's users, roles, domain and endpoint."""
    identity = admin.identity
    project = identity.find_project("service") or identity.create_project(name="service", domain_id="default")
    user = identity.create_user(name="heat", password=password, domain_id="default")
    identity.assign_project_role_to_user(project, user, identity.find_role("service"))
    domain = identity.create_domain(name="heat")
    domain_admin = identity.create_user(name="heat_domain_admin", password=password, domain_id=domain.id)
    identity.assign_domain_role_to_user(domain, domain_admin, identity.find_role("admin"))
    identity.create_role(name="heat_stack_user")
    service = identity.create_service(name="heat", type="orchestration")
    url = f"http://127.0.0.1:{port}/v1/%(project_id)s"
    identity.create_endpoint(service_id=service.id, interface="public", region_id="RegionOne", url=url)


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


@contextmanager
def mariadb(directory: Path) -> Iterator[Path]:
    """A database server without TCP. Yields its socket, in a directory that only this user can enter."""
    with tempfile.TemporaryDirectory() as name, (directory / "mariadb.log").open("w") as log:
        own = Path(name)
        (own / "init.sql").write_text("CREATE DATABASE heat;\n")
        options = ["--no-defaults", f"--datadir={own}", f"--socket={own}/socket", f"--init-file={own}/init.sql"]
        options += ["--skip-networking", "--skip-grant-tables", f"--user={getpass.getuser()}"]
        server = subprocess.Popen(["/usr/sbin/mariadbd", *options], stdout=log, stderr=log)
        try:
            wait_for("MariaDB", (own / "heat").exists)
            yield own / "socket"
        finally:
            server.kill()
            server.wait()


@contextmanager
def heat(cloud: dict[str, Any], port: int, directory: Path, database: Path, password: str) -> Iterator[None]:
    configuration = directory / "heat.conf"
    values = {
        "auth_url": cloud["auth"]["auth_url"],
        "authority": cloud["cacert"],
        "database": database,
        "encryption_key": secrets.token_hex(16),
        "password": password,
        "paste": PROGRAMS.parent / "etc/heat/api-paste.ini",
    }
    configuration.write_text(Template((HERE / "heat.conf").read_text()).substitute(values))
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
            wait_for("Heat to listen", listens)
            yield
        finally:
            service.kill()
            service.wait()


def settle(tenant: Connection, stack: str, action: str) -> dict[str, str]:
    """Waits for the end of a stack's action, and returns its outputs."""

    def finished() -> Any:
        found = tenant.orchestration.get(f"/stacks/shop/{stack}").json()["stack"]
        return found if found["stack_status"] in (f"{action}_COMPLETE", f"{action}_FAILED") else None

    found = wait_for(f"the end of {action}", finished)
    status = found["stack_status"]
    expect(
        f"stack {action.lower()}", found["stack_status_reason"] if "FAILED" in status else status, f"{action}_COMPLETE"
    )
    return {output["output_key"]: output["output_value"] for output in found.get("outputs", [])}


def signal(admin: Connection, tenant: Connection, port: int) -> None:
    server = wait_for("the server", lambda: next(tenant.compute.servers(status="ACTIVE"), None))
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
    cloud = yaml.safe_load(Path(sys.argv[1]).read_text())["clouds"]["mainstay"]
    port, directory, password = int(sys.argv[2]), Path(sys.argv[3]), secrets.token_hex(16)
    admin = openstack.connect(load_yaml_config=False, load_envvars=False, **cloud)
    register(admin, port, password)
    tenant = prepare_tenant(admin, password)
    with mariadb(directory) as database, heat(cloud, port, directory, database, password):
        walk(admin, tenant, port)


if __name__ == "__main__":
    main()
