"""Records Nova's network_data.json for the ports in cases.json, for the test beside this file.

In a separate environment of about 130 packages:

    python3 -m venv target/nova && target/nova/bin/pip install nova==34.0.0
    target/nova/bin/python crates/cloud/resources/servers/src/metadata/record.py

Subnets are passed to Nova as its network API converts them from a Neutron with DHCP agents.
"""

import json
import pathlib
from typing import Any

from nova.network import model
from nova.virt import netutils

CASES = pathlib.Path(__file__).with_name("cases.json")


def subnet(case: dict[str, Any], port: dict[str, Any]) -> model.Subnet:
    own = [ip for ip in port["fixed_ips"] if ip["subnet"] == case["id"]]
    facts = {"enable_dhcp": True} if case["enable_dhcp"] else {}
    if case["enable_dhcp"]:
        facts["dhcp_server"] = case["dhcp_server"]
    if case.get("ipv6_address_mode"):
        facts["ipv6_address_mode"] = case["ipv6_address_mode"]
    gateway = model.IP(address=case["gateway_ip"], type="gateway")
    made = model.Subnet(cidr=case["cidr"], gateway=gateway, **facts)
    for address in case["dns_nameservers"]:
        made.add_dns(model.IP(address=address, type="dns"))
    for route in case["host_routes"]:
        hop = model.IP(address=route["nexthop"], type="gateway")
        made.add_route(model.Route(cidr=route["destination"], gateway=hop))
    made["ips"] = [model.FixedIP(address=ip["address"]) for ip in own]
    return made


def vif(port: dict[str, Any], subnets: list[dict[str, Any]]) -> model.VIF:
    used = [each for each in subnets if any(ip["subnet"] == each["id"] for ip in port["fixed_ips"])]
    network = model.Network(id=port["network"], subnets=[subnet(each, port) for each in used], mtu=port["mtu"])
    device = ("tap" + port["id"])[: model.NIC_NAME_LEN]
    return model.VIF(id=port["id"], address=port["mac"], network=network, type="bridge", devname=device)


def main() -> None:
    cases = json.loads(CASES.read_text())
    for case in cases:
        ports = model.NetworkInfo([vif(port, case["subnets"]) for port in case["ports"]])
        case["nova"] = netutils.get_network_metadata(ports)
    CASES.write_text(json.dumps(cases, indent=1) + "\n")


main()
