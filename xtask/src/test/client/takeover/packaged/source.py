"""The source cloud from Debian's packages."""

import shutil
from pathlib import Path
from string import Template

from cell_lab import CellLab
from packaged import data_plane, directory
from packaged.root import Root
from processes import run, wait_for, wait_for_port
from session import Session
from source import HERE, SERVICE_LOGIN, SERVICES, Service, Source

# Each with the name of the settings for its data plane.
RELEASES = {"debian12": "ovn", "debian13": "openvswitch"}
FURTHER_SERVICES = [
    Service(
        "octavia", "load-balancer", 9876, ["octavia-db-manage --config-file /etc/octavia/octavia.conf upgrade head"]
    ),
    Service("barbican", "key-manager", 9311, ["barbican-manage db upgrade"]),
]
NEUTRON_OPTIONS = "--config-file /etc/neutron/neutron.conf"
OCTAVIA_OPTIONS = "--config-file /etc/octavia/octavia.conf"
API_COMMANDS = {
    "barbican": "barbican-wsgi-api 9311",
    "cinder": "cinder-api",
    "glance": "glance-api",
    "keystone": "keystone-wsgi-public 35357",
    "neutron": f"neutron-server {NEUTRON_OPTIONS}",
    "nova": "nova-api",
    "octavia": f"octavia-api {OCTAVIA_OPTIONS}",
    "placement": "placement-api 8778",
}


class PackagedSource(Source):
    services = SERVICES + FURTHER_SERVICES

    def __init__(self, lab: CellLab, release: str) -> None:
        super().__init__(lab)
        self.root = Root(lab, release)
        self.network = RELEASES[release]

    def start_backends(self) -> None:
        super().start_backends()
        directory.start(self.lab)
        data_plane.start_switch(self.root)
        if self.network == "ovn":
            data_plane.start_ovn(self.root)
        data_plane.start_libvirt(self.root)

    def configure(self) -> None:
        certificates = self.lab.certificates
        values = {"socket": self.socket, "login": SERVICE_LOGIN, "secret": data_plane.SECRET, "ca": certificates.ca}
        values |= {"ca_key": certificates.ca.with_suffix(".key"), "mappings": data_plane.MAPPINGS}
        for name in (service.name for service in self.services):
            state = self.lab.dir / name
            state.mkdir()
            files = [HERE / "etc/common.conf", HERE / f"packaged/etc/{name}.conf"]
            files += [HERE / f"packaged/etc/{self.network}.conf"] if name == "neutron" else []
            text = Template("".join(map(Path.read_text, files))).substitute(values, service=name, state=state)
            etc = self.root.write(f"/etc/{name}/{'glance-api' if name == 'glance' else name}.conf", text).parent
            for pipeline in self.root.locate(f"/opt/usr/share/{name}-common").glob("*paste.ini"):
                shutil.copy(pipeline, etc)
        shutil.copy(self.root.locate("/opt/etc/cinder/resource_filters.json"), self.root.locate("/etc/cinder"))
        self.root.write("/etc/keystone/domains/keystone.corp.conf", directory.KEYSTONE_SETTINGS)
        # The API creates real VIP ports. The worker's amphorae do not exist, so they cannot be connected.
        self.root.write("/etc/octavia/worker.conf", "[controller_worker]\nnetwork_driver = network_noop_driver\n")

    def start_service(self, line: str) -> None:
        self.root.start(line.split()[0], *Root.build_command(line))

    def start_api(self, service: Service) -> None:
        for line in service.setup:
            self.root.run(*Root.build_command(line))
        if service.name == "keystone":
            # Keystone reads the settings only of domains that exist at its start.
            domain = "id = MD5('corp'), name = 'corp', extra = '{}', enabled = 1, is_domain = 1"
            run(
                "mariadb", "keystone", "-e", f"INSERT INTO project SET {domain}, domain_id = '<<keystone.domain.root>>'"
            )
        self.start_service(API_COMMANDS[service.name])
        wait_for_port(service.port)

    def start_network_agents(self) -> None:
        if self.network == "openvswitch":
            for agent in ("openvswitch", "dhcp", "l3"):
                self.start_service(f"neutron-{agent}-agent {NEUTRON_OPTIONS}")

    def start_workers(self) -> None:
        for name in ("nova-conductor", "cinder-scheduler", "cinder-volume", "nova-compute", "nova-scheduler"):
            self.start_service(name)
        self.start_service(f"octavia-worker {OCTAVIA_OPTIONS} --config-file /etc/octavia/worker.conf")
        admin = Session(self.openrc)
        wait_for("the compute node", lambda: run("mariadb", "placement", "-Ne", "SELECT id FROM inventories"), 300)
        self.root.run(*Root.build_command("nova-manage cell_v2 discover_hosts"))
        wait_for("Cinder's pools", lambda: len(admin.get("volumev3/scheduler-stats/get_pools")) == 2, 300)
        count = 1 if self.network == "ovn" else 3
        wait_for("Neutron's agents", lambda: len(admin.get("network/v2.0/agents")) >= count, 300)

    def create_shared_resources(self) -> None:
        """The part creates them."""
