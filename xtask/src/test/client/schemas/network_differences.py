"""Regular expressions for the reports of deliberate differences, by their row in `docs/reference/network-extensions.md`."""

ACCEPTED = ".* => is accepted;"
REFUSED = ".* => is refused"
REWORDED = ".* => (has the (type|status 40)|lacks the phrase)"
# The attributes that are null in the resources of the cases.
NULLABLE = (
    r"\w+_id|provider:physical_network|ipv6_\w+_mode|default_quota|fixed_ip_address|port_range_m..|remote_ip_prefix"
    "|normalized_cidr"
)

NETWORK = {
    "`binding`": ['"macvtap"' + REFUSED],
    "`dns-integration`, `dns-domain-ports`": [r'^POST /floatingips .* => dns_\w+ is .*, not ""'],
    "`provider`": ['"vxlan", "provider:segmentation_id"' + REFUSED, f"^PUT /networks{ACCEPTED}.*VlanIdInUse"],
    "`subnet-service-types`": ["COMPUTE:NOVA" + ACCEPTED],
    "defaults": [r"=> mtu is 1350, not 1450", r'=> (gateway_ip|start) is "2001:db8::'],
    "gateways": [r'"gateway_ip": "(10.5.0.1|fe80::1)"' + REFUSED, '"floating_ip_address": "192.0.2.1"' + REFUSED],
    "floating IPs": [f"^POST /floatingips{REFUSED}.*forwards ports", r'^P\w+ /floatingips.*"router_id": (?!null)'],
    "prefix delegation": ["prefix_delegation" + REFUSED],
    "static routes": ["OverQuota.*RoutesExhausted"],
    "unchecked values": [
        r'("(name|description)": "LONG"|"binding:host_id": (0|\[\]|{}|"LONG")|"tags": \[""\])' + REFUSED,
        r'("force": ("x"|\[\]|{})|"prefixes": \[0\]|"addresses": (""|{})|"10.1.0.9", "colour")' + REFUSED,
        "^GET /(subnetpools.*&ip_version=x?|agents.*&created_at=1) null => is refused",
    ],
    "empty values": [
        r'^P.*(": null|"provider:\w+": (""|0)|"(allocation_pools|dns_nameservers)": (0|false))' + ACCEPTED,
        r'("(ip_version|internal_ip_address)": "ABSENT"|"bootfile-name", "ip_version")' + ACCEPTED,
        r'^PUT.*("prefixes": \[\]|"use_default_subnetpool": false)' + ACCEPTED,
        f"remove_subports{ACCEPTED}.*missing segmentation",
    ],
    "lenient values": [
        r'(?i)"name": (" p\S+ "|"Default")' + ACCEPTED,
        r'("dns_domain": "(example.org|x)"|"INGRESS"|"target_tenant": "x"|"224.0.0.18"|"10.5.0.1/24")' + ACCEPTED,
        'port_forwardings.*"protocol": (6|"6"|"TCP")' + ACCEPTED,
        f'"(prefixes|addresses|tags|service_types|extra_dhcp_opts)"{ACCEPTED}.*Duplicate',
        "=> is accepted;.*(IpamValueInvalid|allocation_pools allowed only|RAs from an external router)",
    ],
    "owners": [
        r'"(project|tenant)_id": ""}} => (is accepted|\w+_id is "<project>")',
        r'^POST /security-group-rules .*"(project|tenant)_id".* => \w+_id is "<project>"',
    ],
    "bulk creates": ["Neutron:.*Bulk operation not supported", r'^POST /rbac-policies {"rbac_policies"'],
    "filters and sort keys": [
        rf"^GET .*&({NULLABLE})=({{.*}})? null => \w+ has 2 entries, not 0",
        r"^GET .*&(total_ips|used_ips|subnet_ip_availability|normalized_cidr)=[1x] null => \w+ has 0 entries",
        f"^GET .*&({NULLABLE}|sort_key|cidr|ethertype|protocol|object_type|rules|provider:segmentation_id)=" + ACCEPTED,
        "^GET /security-group-rules.*tags" + ACCEPTED,
    ],
    "pagination": ["marker={unknown}.*is not in the list", r"^GET /rbac-policies\?.*(limit=|sort_dir=up)"],
    "responses": [
        r'^\w+ /security-groups.* => description is "", not null',
        r'^PUT /subnetpools.* => \w+_prefixlen is "(\d+)", not \1;',
        '=> (port_range_m.. is (1|65535), not null|protocol is "icmp", not "ipv6-icmp"|protocol is null, not "ip")',
        '=> mac_address is "02:ab:00:00:00:0c", not "02:AB',
        "fields=.* => address_groups? lacks tenant_id|=> address_group lacks shared|=> body lacks colour",
    ],
    "errors": [
        f"^PUT .*/(add_extraroutes|add_addresses|add_prefixes|remove_prefixes){REWORDED}.*Mainstay:.*Invalid input for",
        f'^POST /trunks .*"sub_ports"{REWORDED}.*Mainstay:.*InvalidInput|remove_subports{REWORDED}.*Non unique',
        f"^PUT /rbac-policies{REWORDED}.*Required attribute 'target_tenant'",
        f"^P{REWORDED}.*(read-only attribute|not allowed in POST).*Unrecognized.*'(shared|prefixlen|subnet_id)'",
        f'^PUT .*port_forwardings.*"(project|tenant)_id"{REWORDED}',
        r'("\w+_group_id": "LONG"|_hints": \["LONG"\]|"prefixlen": 129|"action": ""|"tags": "x")' + REWORDED,
        r'("protocol": null|"object_id": "0000|"prefixes": \[\]|"ip_address": null)' + REWORDED,
        r'"allowed_address_pairs".*("mac_address": (0|\[\]|{})|"colour")' + REWORDED,
        rf"^P\w+ /routers{REWORDED}.*Neutron:.*Duplicate",
        "lacks the phrase of QoSRuleParameterConflict|^PUT /security-group-rules.* => has the status 405",
    ],
}
