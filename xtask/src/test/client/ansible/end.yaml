# Deletes the resources of `site.yaml`. A second run must change nothing.
- hosts: localhost
  connection: local
  gather_facts: false
  module_defaults:
    group/openstack.cloud.openstack:
      cloud: mainstay
      state: absent
  tasks:
    - openstack.cloud.server: { name: "{{ item }}" }
      loop: [shop, plain, outside]
    - openstack.cloud.server_group: { name: shop }
    - openstack.cloud.resource: { service: network, type: network, attributes: { name: other } }
    - openstack.cloud.port: { name: shop }
    - openstack.cloud.router: { name: shop }
    - openstack.cloud.subnet: { name: shop }
    - openstack.cloud.network: { name: shop }
    - openstack.cloud.security_group: { name: "{{ item }}" }
      loop: [shop, bare]
    - openstack.cloud.trait: { id: CUSTOM_SHOP }
    - openstack.cloud.host_aggregate: { name: fast }
    - openstack.cloud.keypair: { name: shop }
    - openstack.cloud.image: { name: shop }
    - openstack.cloud.compute_flavor: { name: shop.small }
    - openstack.cloud.endpoint:
        { service: heat, endpoint_interface: public, url: "http://127.0.0.1:1/v1", region: RegionOne }
    - openstack.cloud.catalog_service: { name: heat, type: orchestration }
    - openstack.cloud.application_credential: { name: robot }
    - openstack.cloud.identity_group: { name: sellers }
    - openstack.cloud.identity_user: { name: sara }
    - openstack.cloud.identity_role: { name: seller }
    - openstack.cloud.project: { name: shop }
    - openstack.cloud.identity_domain: { name: shops }
