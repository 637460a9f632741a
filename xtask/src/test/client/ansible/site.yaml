# One task for each module of `openstack.cloud` whose resource Mainstay has. A second run must change nothing.
- hosts: localhost
  connection: local
  gather_facts: false
  module_defaults:
    group/openstack.cloud.openstack:
      cloud: mainstay
  tasks:
    - name: Log in
      openstack.cloud.auth:

    # Users and roles
    - openstack.cloud.identity_domain: { name: shops, description: All shops }
    - openstack.cloud.identity_domain_info: { name: shops }
    - openstack.cloud.project: { name: shop, description: The shop, domain: default, is_enabled: true, extra_specs: { cost_centre: "42" } }
    - openstack.cloud.project_info: { name: shop }
    - openstack.cloud.identity_role: { name: seller }
    - openstack.cloud.identity_role_info: { name: seller }
    - openstack.cloud.identity_user:
        { name: sara, password: Secret-1, email: sara@example.org, domain: default, default_project: shop, description: Sells }
    - openstack.cloud.identity_user_info: { name: sara }
    - openstack.cloud.identity_group: { name: sellers, description: Sales team, domain_id: default }
    - openstack.cloud.identity_group_info: { name: sellers }
    - openstack.cloud.group_assignment: { group: sellers, user: sara }
    - openstack.cloud.role_assignment: { user: sara, project: shop, role: member }
    - openstack.cloud.role_assignment: { group: sellers, domain: default, role: reader }
    - openstack.cloud.application_credential:
        name: robot
        secret: oil
        roles: [{ name: member }]
        access_rules: [{ service: compute, method: GET, path: "/v2.1/servers/**" }]
      # The module recreates it on each run.
      changed_when: false
    - openstack.cloud.catalog_service: { name: heat, type: orchestration, description: Stacks }
    - openstack.cloud.catalog_service_info: { name: heat }
    - openstack.cloud.endpoint:
        { service: heat, endpoint_interface: public, url: "http://127.0.0.1:1/v1", region: RegionOne }
    - openstack.cloud.quota:
        { name: shop, instances: 30, cores: 60, ram: 65536, key_pairs: 90, networks: 20, floating_ips: 7, security_groups: 30, ports: 400 }

    # Images, flavors and keys
    - openstack.cloud.compute_flavor:
        { name: shop.small, ram: 512, vcpus: 1, disk: 1, is_public: false, extra_specs: { "quota:cpu_shares": "512" } }
    - openstack.cloud.compute_flavor_info: { name: shop.small }
    - openstack.cloud.compute_flavor_access: { name: shop.small, project: shop }
    - openstack.cloud.image:
        name: shop
        filename: "{{ image_file }}"
        disk_format: raw
        min_disk: 1
        visibility: shared
        tags: [shop]
    - openstack.cloud.image_info: { name: shop }
    - openstack.cloud.keypair: { name: shop, public_key_file: "{{ key_file }}" }
    - openstack.cloud.keypair_info: { name: shop }
    - openstack.cloud.host_aggregate: { name: fast, availability_zone: fast, metadata: { disks: ssd }, hosts: [node-2] }
    - openstack.cloud.compute_service_info: { binary: nova-compute }
    - openstack.cloud.trait: { id: CUSTOM_SHOP }

    # Networks
    - openstack.cloud.network: { name: shop, mtu: 1400, port_security_enabled: true }
    - openstack.cloud.networks_info: { name: shop }
    - openstack.cloud.subnet:
        name: shop
        network: shop
        cidr: 10.78.0.0/24
        gateway_ip: 10.78.0.1
        allocation_pool_start: 10.78.0.100
        allocation_pool_end: 10.78.0.200
        dns_nameservers: [10.78.0.2]
        host_routes: [{ destination: 10.9.0.0/16, nexthop: 10.78.0.9 }]
    - openstack.cloud.subnets_info: { name: shop }
      register: found
    - openstack.cloud.router: { name: shop, interfaces: [shop] }
    - openstack.cloud.routers_info: { name: shop }
    - openstack.cloud.security_group:
        name: shop
        description: Web and SSH
        security_group_rules:
          - { protocol: tcp, port_range_min: 22, port_range_max: 22, remote_ip_prefix: 0.0.0.0/0 }
          - { protocol: tcp, port_range_min: 80, port_range_max: 80, remote_ip_prefix: 0.0.0.0/0 }
          - { direction: egress, ether_type: IPv4 }
    - openstack.cloud.security_group_info: { name: shop }
    - openstack.cloud.security_group: { name: bare }
    - openstack.cloud.security_group_rule:
        { security_group: bare, protocol: icmp, remote_ip_prefix: 0.0.0.0/0 }
    - openstack.cloud.security_group_rule_info: { security_group: bare }
    - openstack.cloud.port:
        name: shop
        network: shop
        security_groups: [shop]
        fixed_ips: [{ ip_address: 10.78.0.150, subnet_id: "{{ found.subnets[0].id }}" }]
        allowed_address_pairs: [{ ip_address: 10.78.0.99, mac_address: "fa:16:3e:00:00:99" }]
    - openstack.cloud.port_info: { name: shop }
    - openstack.cloud.floating_ip_info: {}

    # Servers
    - openstack.cloud.server_group: { name: shop, policy: soft-anti-affinity }
    - openstack.cloud.server:
        name: shop
        image: shop
        flavor: m1.tiny
        key_name: shop
        nics: [{ port-name: shop }]
        security_groups: [shop]
        metadata: { stage: test, owner: sara }
        tags: [shop]
        userdata: "#cloud-config\n"
        auto_ip: false
    - openstack.cloud.server_info: { name: shop }
    - openstack.cloud.server_metadata: { name: shop, metadata: { owner: sara } }
    - openstack.cloud.server:
        # If omitted, the module removes all groups and requests a floating IP on each run.
        { name: plain, image: tiny, flavor: m1.tiny, network: private, security_groups: [default], auto_ip: false }
    - openstack.cloud.server_action: { name: plain, action: stop }
    - openstack.cloud.server_action: { name: shop, action: lock }

    # Other SDK resources
    - openstack.cloud.resource:
        { service: network, type: network, attributes: { name: other, description: Another } }
    - openstack.cloud.resources: { service: compute, type: server }
