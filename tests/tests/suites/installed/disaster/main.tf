# A server with volumes and a floating IP, and optionally an HTTPS load balancer.

terraform {
  required_providers {
    openstack = {
      source = "terraform-provider-openstack/openstack"
    }
  }
}

variable "flavor" {
  type = string
}

variable "volume_types" {
  type = set(string)
}

variable "balancers" {
  type = number
}

data "openstack_networking_network_v2" "lan" {
  name = "lan"
}

resource "openstack_networking_network_v2" "own" {
  name = "own"
}

resource "openstack_networking_subnet_v2" "own" {
  network_id = openstack_networking_network_v2.own.id
  cidr       = "10.7.0.0/24"
}

resource "openstack_networking_router_v2" "own" {
  external_network_id = data.openstack_networking_network_v2.lan.id
}

resource "openstack_networking_router_interface_v2" "own" {
  router_id = openstack_networking_router_v2.own.id
  subnet_id = openstack_networking_subnet_v2.own.id
}

resource "openstack_networking_secgroup_v2" "web" {
  name = "web"
}

resource "openstack_networking_secgroup_rule_v2" "web" {
  security_group_id = openstack_networking_secgroup_v2.web.id
  direction         = "ingress"
  ethertype         = "IPv4"
  protocol          = "tcp"
}

resource "openstack_networking_port_v2" "web" {
  network_id         = openstack_networking_network_v2.own.id
  security_group_ids = [openstack_networking_secgroup_v2.web.id]
  depends_on         = [openstack_networking_router_interface_v2.own]
}

resource "openstack_compute_keypair_v2" "key" {
  name       = "key"
  public_key = file("../key.pub")
}

resource "openstack_compute_instance_v2" "web" {
  name        = "web"
  flavor_name = var.flavor
  image_name  = "tiny"
  key_pair    = openstack_compute_keypair_v2.key.name
  network {
    port = openstack_networking_port_v2.web.id
  }
}

resource "openstack_blockstorage_volume_v3" "data" {
  for_each    = var.volume_types
  name        = each.key
  volume_type = each.key
  size        = 1
}

resource "openstack_compute_volume_attach_v2" "data" {
  for_each    = openstack_blockstorage_volume_v3.data
  instance_id = openstack_compute_instance_v2.web.id
  volume_id   = each.value.id
}

resource "openstack_networking_floatingip_v2" "web" {
  pool    = "lan"
  port_id = openstack_networking_port_v2.web.id
}

resource "openstack_keymanager_secret_v1" "web" {
  count                    = var.balancers
  name                     = "web"
  secret_type              = "opaque"
  payload                  = filebase64("../web.pem")
  payload_content_type     = "application/octet-stream"
  payload_content_encoding = "base64"
}

resource "openstack_lb_loadbalancer_v2" "web" {
  count         = var.balancers
  vip_subnet_id = openstack_networking_router_interface_v2.own.subnet_id
}

resource "openstack_lb_listener_v2" "web" {
  count                     = var.balancers
  loadbalancer_id           = openstack_lb_loadbalancer_v2.web[0].id
  protocol                  = "TERMINATED_HTTPS"
  protocol_port             = 443
  default_tls_container_ref = openstack_keymanager_secret_v1.web[0].secret_ref
}

resource "openstack_lb_pool_v2" "web" {
  count       = var.balancers
  listener_id = openstack_lb_listener_v2.web[0].id
  protocol    = "HTTP"
  lb_method   = "ROUND_ROBIN"
}

resource "openstack_lb_member_v2" "web" {
  count         = var.balancers
  pool_id       = openstack_lb_pool_v2.web[0].id
  address       = openstack_compute_instance_v2.web.access_ip_v4
  protocol_port = 8080
}

resource "openstack_networking_floatingip_v2" "balancer" {
  count   = var.balancers
  pool    = "lan"
  port_id = openstack_lb_loadbalancer_v2.web[0].vip_port_id
}

output "addresses" {
  value = join(" ", concat([openstack_networking_floatingip_v2.web.address], openstack_networking_floatingip_v2.balancer[*].address))
}
