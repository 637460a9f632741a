# Two running guests and a stopped one, with each type of disk, floating IPs and a load balancer.

terraform {
  required_providers {
    openstack = {
      source = "terraform-provider-openstack/openstack"
    }
  }
}

locals {
  user_data = "#!/bin/sh\necho once >> /var/first-boots\n"
}

data "openstack_networking_network_v2" "public" {
  name = "public"
}

resource "openstack_images_image_v2" "own" {
  name             = "own"
  local_file_path  = "tiny.qcow2"
  container_format = "bare"
  disk_format      = "qcow2"
  properties       = { hw_qemu_guest_agent = "yes" }
}

resource "openstack_networking_network_v2" "lan" {
  name = "lan"
  tags = ["shop"]
}

resource "openstack_networking_subnet_v2" "lan" {
  network_id = openstack_networking_network_v2.lan.id
  cidr       = "10.7.0.0/24"
}

resource "openstack_networking_router_v2" "gate" {
  name                = "gate"
  external_network_id = data.openstack_networking_network_v2.public.id
}

resource "openstack_networking_router_interface_v2" "lan" {
  router_id = openstack_networking_router_v2.gate.id
  subnet_id = openstack_networking_subnet_v2.lan.id
}

resource "openstack_networking_router_route_v2" "vpn" {
  router_id        = openstack_networking_router_interface_v2.lan.router_id
  destination_cidr = "10.30.0.0/16"
  next_hop         = "10.7.0.200"
}

resource "openstack_networking_secgroup_v2" "web" {
  name                 = "web"
  delete_default_rules = true
}

resource "openstack_networking_secgroup_rule_v2" "web" {
  for_each          = toset(["22", "8080"])
  security_group_id = openstack_networking_secgroup_v2.web.id
  direction         = "ingress"
  ethertype         = "IPv4"
  protocol          = "tcp"
  port_range_min    = each.key
  port_range_max    = each.key
  remote_ip_prefix  = "0.0.0.0/0"
}

resource "openstack_networking_port_v2" "web" {
  network_id         = openstack_networking_subnet_v2.lan.network_id
  security_group_ids = [openstack_networking_secgroup_v2.web.id]
}

resource "openstack_compute_keypair_v2" "key" {
  name       = "key"
  public_key = file("key.pub")
}

resource "openstack_compute_servergroup_v2" "apart" {
  name     = "apart"
  policies = ["soft-anti-affinity"]
}

resource "openstack_compute_instance_v2" "web" {
  name        = "web"
  flavor_name = "tpm"
  image_id    = openstack_images_image_v2.own.id
  key_pair    = openstack_compute_keypair_v2.key.name
  user_data   = local.user_data
  metadata    = { role = "web" }
  network {
    port = openstack_networking_port_v2.web.id
  }
  scheduler_hints {
    group = openstack_compute_servergroup_v2.apart.id
  }
}

resource "openstack_blockstorage_volume_v3" "data" {
  for_each    = toset(["local", "ceph", "encrypted"])
  name        = each.key
  volume_type = each.key
  size        = 1
}

resource "openstack_compute_volume_attach_v2" "data" {
  for_each    = openstack_blockstorage_volume_v3.data
  instance_id = openstack_compute_instance_v2.web.id
  volume_id   = each.value.id
}

resource "openstack_compute_instance_v2" "db" {
  name                = "db"
  flavor_name         = "small"
  key_pair            = openstack_compute_keypair_v2.key.id
  user_data           = local.user_data
  config_drive        = true
  security_groups     = [openstack_networking_secgroup_v2.web.name]
  stop_before_destroy = true
  network {
    uuid = openstack_networking_subnet_v2.lan.network_id
  }
  block_device {
    uuid                  = openstack_images_image_v2.own.id
    source_type           = "image"
    destination_type      = "volume"
    volume_type           = "ceph"
    volume_size           = 1
    delete_on_termination = true
  }
}

data "openstack_networking_port_v2" "db" {
  device_id = openstack_compute_instance_v2.db.id
}

resource "openstack_compute_instance_v2" "spare" {
  name        = "spare"
  flavor_name = "small"
  image_id    = openstack_images_image_v2.own.id
  power_state = "shutoff"
  network {
    uuid = openstack_networking_subnet_v2.lan.network_id
  }
}

resource "openstack_lb_loadbalancer_v2" "shop" {
  name          = "shop"
  vip_subnet_id = openstack_networking_subnet_v2.lan.id
}

resource "openstack_lb_listener_v2" "shop" {
  loadbalancer_id = openstack_lb_loadbalancer_v2.shop.id
  protocol        = "HTTP"
  protocol_port   = 80
}

resource "openstack_lb_pool_v2" "shop" {
  listener_id = openstack_lb_listener_v2.shop.id
  protocol    = "HTTP"
  lb_method   = "ROUND_ROBIN"
}

resource "openstack_lb_member_v2" "web" {
  pool_id       = openstack_lb_pool_v2.shop.id
  subnet_id     = openstack_networking_subnet_v2.lan.id
  address       = openstack_compute_instance_v2.web.access_ip_v4
  protocol_port = 8080
}

resource "openstack_lb_monitor_v2" "shop" {
  pool_id     = openstack_lb_pool_v2.shop.id
  type        = "TCP"
  delay       = 3
  timeout     = 2
  max_retries = 1
}

resource "openstack_networking_floatingip_v2" "public" {
  for_each = toset(["web", "db", "balancer"])
  pool     = "public"
}

resource "openstack_networking_floatingip_associate_v2" "public" {
  for_each = {
    web      = openstack_networking_port_v2.web.id
    db       = data.openstack_networking_port_v2.db.id
    balancer = openstack_lb_loadbalancer_v2.shop.vip_port_id
  }
  floating_ip = openstack_networking_floatingip_v2.public[each.key].address
  port_id     = each.value
  depends_on  = [openstack_networking_router_interface_v2.lan]
}

output "addresses" {
  value = { for name, ip in openstack_networking_floatingip_v2.public : name => ip.address }
}
