"""The source's users and resources. The project `shop` moves, and `stay` remains."""

import base64
from pathlib import Path
from typing import Any

from packaged import directory
from processes import Variables, run, wait_for
from session import Session
from source import PASSWORD, Source

# Each address that a guest must reach, with the payload that fills the smallest MTU on the way.
SITE = ["203.0.113.1/1414"]
OFFICE = ["198.51.100.1/1472", "198.51.100.21/1472", "198.51.100.22/1472"]
TARGETS = {
    "web": [*SITE, *OFFICE, "203.0.113.22/1414", "10.7.0.11/1414"],
    "worker": [*SITE, "203.0.113.22/1414", "10.7.0.10/1414"],
    "stay": [*SITE, *OFFICE, "203.0.113.21/1414"],
}
BALANCER_ADDRESS = "203.0.113.23"
# The domain and the password of each.
USERS = dict.fromkeys(directory.PEOPLE, ("corp", directory.PASSWORD)) | {"kim.lee": ("company", PASSWORD)}


def describe_login(openrc: Variables, user: str, project: str) -> dict[str, str]:
    domain, password = USERS[user]
    login = {"OS_USERNAME": user, "OS_PASSWORD": password, "OS_USER_DOMAIN_NAME": domain}
    return {**openrc, **login, "OS_PROJECT_NAME": project, "OS_PROJECT_DOMAIN_NAME": "company"}


class Tenants:
    def __init__(self, source: Source) -> None:
        self.source = source
        self.admin = Session(source.openrc)
        self.projects: dict[str, str] = {}
        self.servers: dict[str, str] = {}
        self.create_shared_resources()
        self.create_users()
        shop = Session(describe_login(source.openrc, "kim.lee", "shop"))
        stay = Session(describe_login(source.openrc, "kim.lee", "stay"))
        self.create_servers(shop, stay)
        self.balancer = self.create_balancer(shop)
        for server in self.servers.values():
            self.admin.wait_for_server(server, "ACTIVE")

    def find(self, path: str, name: str, session: Session | None = None) -> str:
        [found] = [entry for entry in (session or self.admin).get(path) if entry["name"] == name]
        return str(found["id"])

    def create_shared_resources(self) -> None:
        admin = self.admin
        lab = self.source.lab
        for name in ("tiny", "debian"):
            raw = lab.dir / f"{name}.raw"
            run("qemu-img", "convert", "-O", "raw", lab.tools.parent / f"guest/{name}.qcow2", raw)
            lab.openstack(self.source.openrc, "image", "create", name, "--public", "--disk-format=raw", "--file", raw)
            raw.unlink()
        admin.create("compute/flavors", id="tiny", name="old.tiny", vcpus=1, ram=192, disk=1)
        local_disks = {"OS-FLV-EXT-DATA:ephemeral": 1, "swap": 16}
        admin.create("compute/flavors", id="debian", name="old.debian", vcpus=1, ram=512, disk=3, **local_disks)
        for name in ("ceph", "archive"):
            admin.call(
                "POST", "volumev3/types", {"volume_type": {"name": name, "extra_specs": {"volume_backend_name": name}}}
            )
        admin.call("PUT", "compute/os-quota-class-sets/default", {"quota_class_set": {"cores": 77}})
        run("ip", "address", "add", "198.51.100.1/24", "dev", "br-office")
        for name, physnet, prefix in (("public", "physnet1", "203.0.113"), ("office", "physnet2", "198.51.100")):
            is_public = name == "public"
            provider = {
                "provider:network_type": "flat",
                "provider:physical_network": physnet,
                "router:external": is_public,
            }
            network = admin.create("network/v2.0/networks", name=name, shared=not is_public, **provider)
            addresses = {
                "cidr": f"{prefix}.0/24",
                "allocation_pools": [{"start": f"{prefix}.20", "end": f"{prefix}.99"}],
            }
            # The office is no way to the outside.
            options: dict[str, object] = {"enable_dhcp": False} if is_public else {"gateway_ip": None}
            admin.create("network/v2.0/subnets", name=name, network_id=network, ip_version=4, **addresses, **options)

    def create_users(self) -> None:
        admin = self.admin
        company = admin.create("identity/domains", name="company")
        corp = self.find("identity/domains", "corp")
        for name in ("shop", "stay"):
            self.projects[name] = admin.create("identity/projects", name=name, domain_id=company)
        for role in ("creator", "load-balancer_member"):
            admin.create("identity/roles", name=role)
        kim = "users/" + admin.create("identity/users", name="Kim.Lee", password=PASSWORD, domain_id=company)
        alice = "users/" + self.find(f"identity/users?domain_id={corp}", "alice")
        staff = "groups/" + self.find(f"identity/groups?domain_id={corp}", "staff")
        grants = [("shop", kim, role) for role in ("member", "creator", "load-balancer_member")]
        grants += [
            ("stay", kim, "member"),
            ("shop", alice, "reader"),
            ("shop", staff, "member"),
            ("stay", alice, "member"),
        ]
        for project, actor, role in grants:
            path = f"identity/projects/{self.projects[project]}/{actor}/roles/{self.find('identity/roles', role)}"
            admin.call("PUT", path)

    def create_network(self, member: Session, number: int) -> list[str]:
        """Returns a port behind a router with the floating IP that ends with `number`, and one in the office."""
        network = member.create("network/v2.0/networks", name="lan")
        pools = [{"start": "10.7.0.20", "end": "10.7.0.99"}]
        subnet = member.create(
            "network/v2.0/subnets",
            name="lan",
            network_id=network,
            ip_version=4,
            cidr="10.7.0.0/24",
            allocation_pools=pools,
        )
        group = self.find("network/v2.0/security-groups", "default", member)
        rule = {"security_group_rule": {"security_group_id": group, "direction": "ingress"}}
        member.call("POST", "network/v2.0/security-group-rules", rule)
        inner = member.create(
            "network/v2.0/ports", name="lan", network_id=network, fixed_ips=[{"ip_address": "10.7.0.10"}]
        )
        public = self.find("network/v2.0/networks", "public")
        gateway = {"network_id": public, "external_fixed_ips": [{"ip_address": f"203.0.113.{number + 10}"}]}
        owner = {"project_id": member.project_id}
        router = self.admin.create("network/v2.0/routers", name="gate", external_gateway_info=gateway, **owner)
        member.call("PUT", f"network/v2.0/routers/{router}/add_router_interface", {"subnet_id": subnet})
        self.create_floating_ip(member, f"203.0.113.{number}", inner)
        office = {
            "network_id": self.find("network/v2.0/networks", "office"),
            "fixed_ips": [{"ip_address": f"198.51.100.{number}"}],
        }
        return [inner, self.admin.create("network/v2.0/ports", name="office", **office, **owner)]

    def create_floating_ip(self, member: Session, address: str, port: str) -> None:
        place = {"floating_network_id": self.find("network/v2.0/networks", "public"), "floating_ip_address": address}
        self.admin.create("network/v2.0/floatingips", project_id=member.project_id, port_id=port, **place)

    def create_servers(self, shop: Session, stay: Session) -> None:
        volume = shop.create("volumev3/volumes", name="data", size=1, volume_type="archive")
        ports = self.create_network(shop, 21)
        wait_for("the volume", lambda: shop.get(f"volumev3/volumes/{volume}")["status"] == "available")
        apart = {"server_group": {"name": "apart", "policy": "soft-anti-affinity"}}
        hints = {"group": shop.call("POST", "compute/os-server-groups", apart)["server_group"]["id"]}
        self.boot(shop, "web", ports, hints, [{"uuid": volume, "source_type": "volume", "destination_type": "volume"}])
        lan = self.find("network/v2.0/networks", "lan", shop)
        port = shop.create("network/v2.0/ports", name="worker", network_id=lan, fixed_ips=[{"ip_address": "10.7.0.11"}])
        self.boot(shop, "worker", [port], hints, [])
        self.boot(stay, "stay", self.create_network(stay, 22), {}, [])

    def boot(self, member: Session, name: str, ports: list[str], hints: dict[str, str], volumes: list[Any]) -> None:
        system = "debian" if name == "web" else "tiny"
        image = self.find("image/v2/images", system)
        script = Path(__file__).with_name("probe.sh").read_text().replace("TARGETS", " ".join(TARGETS[name]))
        root = {"uuid": image, "source_type": "image", "destination_type": "local", "boot_index": 0}
        server: dict[str, object] = {
            "name": name,
            "flavorRef": system,
            "imageRef": image,
            "block_device_mapping_v2": [root, *volumes],
        }
        server |= {"networks": [{"port": port} for port in ports], "config_drive": True}
        server["user_data"] = base64.b64encode(script.encode()).decode()
        created = member.call("POST", "compute/servers", {"server": server, "os:scheduler_hints": hints})
        self.servers[name] = created["server"]["id"]

    def create_balancer(self, shop: Session) -> str:
        """It offers the SSH server of `web` with and without TLS."""
        certificates = self.source.lab.certificates
        archive = certificates.key.with_suffix(".p12")
        pair: list[str | Path] = ["-in", certificates.certificate, "-inkey", certificates.key]
        run("openssl", "pkcs12", "-export", *pair, "-passout", "pass:", "-out", archive)
        payload = {"payload": base64.b64encode(archive.read_bytes()).decode(), "payload_content_encoding": "base64"}
        secret = shop.call(
            "POST", "key-manager/v1/secrets", payload | {"payload_content_type": "application/octet-stream"}
        )
        subnet = self.find("network/v2.0/subnets", "lan", shop)
        member = {"address": "10.7.0.10", "protocol_port": 22, "subnet_id": subnet}
        monitor = {"type": "TCP", "delay": 2, "timeout": 2, "max_retries": 1}
        pool = {
            "name": "ssh",
            "protocol": "TCP",
            "lb_algorithm": "ROUND_ROBIN",
            "members": [member],
            "healthmonitor": monitor,
        }
        rule = {"type": "PATH", "compare_type": "STARTS_WITH", "value": "/"}
        redirect = {"action": "REDIRECT_TO_URL", "redirect_url": "https://example.com/", "rules": [rule]}
        tls = {"default_tls_container_ref": secret["secret_ref"], "l7policies": [redirect]}
        listeners = [
            {"name": "ssh", "protocol": "TCP", "protocol_port": 22, "default_pool": pool},
            {"name": "www", "protocol": "TERMINATED_HTTPS", "protocol_port": 443, **tls},
        ]
        balancer = shop.create(
            "load-balancer/v2/lbaas/loadbalancers", name="front", vip_subnet_id=subnet, listeners=listeners
        )
        path = f"load-balancer/v2/lbaas/loadbalancers/{balancer}"
        wait_for("the load balancer", lambda: shop.get(path)["provisioning_status"] == "ACTIVE", 300)
        self.create_floating_ip(shop, BALANCER_ADDRESS, shop.get(path)["vip_port_id"])
        # With a real driver, the amphora would have this port, in Octavia's own project.
        [amphora] = self.admin.get("load-balancer/v2/octavia/amphorae")
        device = {"device_id": amphora["compute_id"], "device_owner": "compute:nova"}
        self.admin.create("network/v2.0/ports", network_id=shop.get(path)["vip_network_id"], **device)
        return balancer
