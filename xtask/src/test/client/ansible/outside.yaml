# With an external network, the modules' defaults give a new server a floating IP. A second run must change nothing.
- hosts: localhost
  connection: local
  gather_facts: false
  module_defaults:
    group/openstack.cloud.openstack:
      cloud: mainstay
  tasks:
    - openstack.cloud.network:
        { name: public, external: true, provider_network_type: flat, provider_physical_network: physnet1 }
    - openstack.cloud.subnet:
        { name: public-v4, network: public, cidr: 203.0.113.0/24, gateway_ip: 203.0.113.1, enable_dhcp: false }
    - openstack.cloud.router: { name: router, network: public, interfaces: [private-v4] }
    - openstack.cloud.server:
        # If omitted, the module removes all groups.
        { name: outside, image: tiny, flavor: m1.tiny, network: private, security_groups: [default] }
      register: made
    - ansible.builtin.assert:
        that: made.server.addresses.private | selectattr('OS-EXT-IPS:type', 'equalto', 'floating') | length == 1
