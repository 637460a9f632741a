"""The source cloud: OpenStack's own services on loopback, with MariaDB, RabbitMQ and Ceph."""

import json
import shutil
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from string import Template

import ceph
import mariadb
import rabbitmq
from cell_lab import CellLab
from processes import ENVIRONMENT, run, serve, wait_for, wait_for_port
from session import Session

HERE = Path(__file__).parent
AUTH_URL = "http://127.0.0.1:35357/v3"
PASSWORD = "of-the-old-cloud"
BRIDGES = {"physnet1": "br-ex", "physnet2": "br-office"}
POOLS = ["images", "volumes", "vms", "archive"]
SERVICE_LOGIN = f"""auth_type = password
auth_url = {AUTH_URL}
username = service
password = {PASSWORD}
user_domain_id = default
project_name = service
project_domain_id = default"""


@dataclass
class Service:
    name: str
    type: str
    port: int
    # The commands that create its tables.
    setup: list[str]
    path: str = ""
    module: str = "api"


KEYSTONE_SETUP = [
    "keystone-manage db_sync",
    "keystone-manage fernet_setup --keystone-user root --keystone-group root",
    "keystone-manage credential_setup --keystone-user root --keystone-group root",
    f"keystone-manage bootstrap --bootstrap-password {PASSWORD} --bootstrap-region-id RegionOne "
    f"--bootstrap-public-url {AUTH_URL} --bootstrap-internal-url {AUTH_URL}",
]
NOVA_SETUP = [
    f"nova-manage {words}" for words in ("api_db sync", "cell_v2 map_cell0", "cell_v2 create_cell", "db sync")
]
SERVICES = [
    Service("keystone", "identity", 35357, KEYSTONE_SETUP),
    Service("neutron", "network", 9696, ["neutron-db-manage upgrade heads"]),
    Service("nova", "compute", 8774, NOVA_SETUP, "/v2.1", "osapi_compute"),
    Service("cinder", "volumev3", 8776, ["cinder-manage db sync"], "/v3/%(project_id)s"),
    Service("glance", "image", 9292, ["glance-manage db_sync"]),
    Service("placement", "placement", 8778, ["placement-manage db sync"]),
]


class Source:
    """The newest release, from PyPI. Its hypervisor is a test driver, and its Neutron has no agents."""

    services = SERVICES

    def __init__(self, lab: CellLab) -> None:
        self.lab = lab
        self.programs = lab.tools / "takeover"
        self.variables = {
            "PATH": f"{lab.dir}/bin:{self.programs}/bin:{ENVIRONMENT['PATH']}",
            "PYTHONPATH": f"{lab.dir}/bindings:{HERE.parent}",
            "PYTHONPYCACHEPREFIX": str(self.programs / "bytecode"),
            "PYTHONWARNINGS": "ignore",
            "HOME": str(lab.dir),
            "TMPDIR": str(lab.dir),
            "OS_NEUTRON_CONFIG_FILES": "neutron.conf",
        }
        self.openrc = {
            "OS_AUTH_URL": AUTH_URL,
            "OS_CACERT": str(lab.certificates.ca),
            "OS_USERNAME": "admin",
            "OS_PASSWORD": PASSWORD,
            "OS_PROJECT_NAME": "admin",
            "OS_USER_DOMAIN_NAME": "Default",
            "OS_PROJECT_DOMAIN_NAME": "Default",
            "OS_REGION_NAME": "RegionOne",
        }

    def start(self) -> None:
        self.start_backends()
        self.configure()
        with ThreadPoolExecutor(2) as threads:
            list(threads.map(self.start_api, self.services))
        self.register_services()
        self.start_network_agents()
        self.start_workers()
        self.create_shared_resources()

    def start_backends(self) -> None:
        ceph.start_cluster(self.lab)
        ceph.start_manager(self.lab)
        for pool in POOLS:
            run("ceph", "osd", "pool", "create", pool)
            run("rbd", "pool", "init", pool)
        rabbitmq.start(self.lab, "openstack")
        url = self.lab.cleanup.enter_context(mariadb.start("keystone", self.lab.dir))
        self.socket = url.split("unix_socket=")[1]
        Path("/etc/my.cnf").write_text(f"[client]\nsocket = {self.socket}\n")
        Path("/etc/mysql/my.cnf").unlink(missing_ok=True)
        run("mariadb", "-e", "SET GLOBAL innodb_flush_log_at_trx_commit = 0, GLOBAL max_connections = 500")
        for name in [*(service.name for service in self.services), "nova_api", "nova_cell0"]:
            run("mariadb", "-e", f"CREATE OR REPLACE DATABASE {name} CHARACTER SET utf8")

    def configure(self) -> None:
        for name in (service.name for service in SERVICES):
            etc = Path("/etc", name)
            etc.mkdir(exist_ok=True)
            if (self.programs / "etc" / name).exists():
                shutil.copytree(self.programs / "etc" / name, etc, dirs_exist_ok=True)
            state = self.lab.dir / name
            state.mkdir()
            template = Template((HERE / "etc/common.conf").read_text() + (HERE / f"etc/{name}.conf").read_text())
            text = template.substitute(service=name, state=state, socket=self.socket, login=SERVICE_LOGIN)
            (etc / ("glance-api.conf" if name == "glance" else f"{name}.conf")).write_text(text)
        # Ceph's bindings are not on PyPI, and the system's other modules must not replace the pinned ones.
        (self.lab.dir / "bindings").mkdir()
        for name in ("rados", "rbd"):
            [module] = Path("/usr/lib/python3/dist-packages").glob(f"{name}.*.so")
            (self.lab.dir / "bindings" / module.name).symlink_to(module)
        # Cinder runs `sudo cinder-rootwrap FILE COMMAND`, and is root already.
        sudo = self.lab.dir / "bin/sudo"
        sudo.parent.mkdir()
        sudo.write_text('#!/bin/sh\nshift 2\nexec "$@"\n')
        sudo.chmod(0o755)

    def start_daemon(self, name: str, *words: str | Path) -> None:
        process = self.lab.cleanup.enter_context(serve(self.lab.dir / f"{name}.log", *words, env=self.variables))
        # A graceful shutdown takes minutes.
        self.lab.cleanup.callback(process.kill)

    def start_api(self, service: Service) -> None:
        for command in service.setup:
            run(*command.split(), env=self.variables)
        module = f"{service.name}.wsgi.{service.module}"
        self.start_daemon(service.name, sys.executable, HERE / "programs/serve_api.py", module, str(service.port))
        wait_for_port(service.port)

    def register_services(self) -> None:
        admin = Session(self.openrc)
        project = admin.create("identity/projects", name="service")
        user = admin.create("identity/users", name="service", password=PASSWORD)
        # Zed's bootstrap lacks it.
        admin.attempt("POST", "identity/roles", {"role": {"name": "service"}})
        for role in admin.get("identity/roles"):
            if role["name"] in ("admin", "service"):
                admin.call("PUT", f"identity/projects/{project}/users/{user}/roles/{role['id']}")
        for service in self.services[1:]:
            owner = admin.create("identity/services", name=service.name, type=service.type)
            url = f"http://127.0.0.1:{service.port}{service.path}"
            for side in ("public", "internal"):
                admin.create("identity/endpoints", service_id=owner, interface=side, url=url, region_id="RegionOne")

    def start_network_agents(self) -> None:
        settings = json.dumps({"tunnel_types": ["vxlan"], "bridge_mappings": BRIDGES})
        agent = f"""INSERT INTO agents SET id = '{uuid.uuid4()}', agent_type = 'Open vSwitch agent', host = 'old-1',
            `binary` = 'neutron-openvswitch-agent', topic = 'N/A', configurations = '{settings}',
            created_at = UTC_TIMESTAMP(), started_at = UTC_TIMESTAMP(), heartbeat_timestamp = UTC_TIMESTAMP()"""
        run("mariadb", "neutron", "-e", agent)

    def start_workers(self) -> None:
        for name in ("nova-conductor", "cinder-scheduler", "cinder-volume"):
            self.start_daemon(name, name)
        self.start_daemon("nova-compute", sys.executable, HERE / "programs/compute.py")
        admin = Session(self.openrc)
        wait_for("the compute node", lambda: admin.get("placement/resource_providers"), 300)
        self.start_daemon("nova-scheduler", "nova-scheduler")
        run("nova-manage", "cell_v2", "discover_hosts", env=self.variables)
        wait_for("Cinder's pools", lambda: len(admin.get("volumev3/scheduler-stats/get_pools")) == 2, 300)

    def create_shared_resources(self) -> None:
        run("qemu-img", "convert", "-O", "raw", self.lab.tools.parent / "guest/tiny.qcow2", self.lab.dir / "guest.raw")
        for line in (HERE / "etc/shared.txt").read_text().splitlines():
            self.lab.openstack(self.openrc, *line.split())
