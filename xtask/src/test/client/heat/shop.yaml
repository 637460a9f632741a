heat_template_version: 2021-04-16

parameters:
  external_network: {type: string}
  image: {type: string}
  flavor: {type: string}
  volume_size: {type: number, default: 1}
  algorithm: {type: string, default: ROUND_ROBIN}
  member_port: {type: number, default: 8080}

resources:
  password:
    type: OS::Barbican::Secret
    properties: {name: shop, payload: hunter2, payload_content_type: text/plain}
  passwords:
    type: OS::Barbican::GenericContainer
    properties:
      secrets: [{name: database, ref: {get_resource: password}}]
  network:
    type: OS::Neutron::Net
  subnet:
    type: OS::Neutron::Subnet
    properties: {network: {get_resource: network}, cidr: 10.61.0.0/24}
  router:
    type: OS::Neutron::Router
    properties:
      external_gateway_info: {network: {get_param: external_network}}
  interface:
    type: OS::Neutron::RouterInterface
    properties: {router: {get_resource: router}, subnet: {get_resource: subnet}}
  group:
    type: OS::Neutron::SecurityGroup
    properties:
      rules:
        - {protocol: tcp, port_range_min: 8080, port_range_max: 8081, remote_ip_prefix: 10.61.0.0/24}
  port:
    type: OS::Neutron::Port
    properties:
      network: {get_resource: network}
      fixed_ips: [{subnet: {get_resource: subnet}}]
      security_groups: [{get_resource: group}]

  handle:
    type: OS::Heat::WaitConditionHandle
  server:
    type: OS::Nova::Server
    properties:
      name: shop
      image: {get_param: image}
      flavor: {get_param: flavor}
      networks: [{port: {get_resource: port}}]
      user_data_format: RAW
      user_data: {get_attr: [handle, curl_cli]}
  ready:
    type: OS::Heat::WaitCondition
    depends_on: server
    properties: {handle: {get_resource: handle}, timeout: 300}

  volume:
    type: OS::Cinder::Volume
    properties: {name: shop, size: {get_param: volume_size}}
  attachment:
    type: OS::Cinder::VolumeAttachment
    properties: {instance_uuid: {get_resource: server}, volume_id: {get_resource: volume}}

  balancer:
    type: OS::Octavia::LoadBalancer
    properties: {name: shop, vip_subnet: {get_resource: subnet}}
  listener:
    type: OS::Octavia::Listener
    properties: {loadbalancer: {get_resource: balancer}, protocol: HTTP, protocol_port: 80}
  pool:
    type: OS::Octavia::Pool
    properties: {name: shop, listener: {get_resource: listener}, protocol: HTTP, lb_algorithm: {get_param: algorithm}}
  monitor:
    type: OS::Octavia::HealthMonitor
    properties: {pool: {get_resource: pool}, type: HTTP, delay: 5, timeout: 3, max_retries: 2, url_path: /health}
  member:
    type: OS::Octavia::PoolMember
    properties:
      pool: {get_resource: pool}
      subnet: {get_resource: subnet}
      address: {get_attr: [port, fixed_ips, 0, ip_address]}
      protocol_port: {get_param: member_port}
  address:
    type: OS::Neutron::FloatingIP
    depends_on: interface
    properties:
      floating_network: {get_param: external_network}
      port_id: {get_attr: [balancer, vip_port_id]}

outputs:
  signal:
    value: {get_attr: [ready, data]}
  address:
    value: {get_attr: [address, floating_ip_address]}
