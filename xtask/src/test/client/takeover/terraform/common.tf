# The start of each project's configuration: a key pair, and a network with a router that admits SSH.

terraform {
  required_providers {
    openstack = {
      source = "terraform-provider-openstack/openstack"
    }
  }
}

data "openstack_networking_network_v2" "public" {
  name = "public"
}

data "openstack_images_image_v2" "guest" {
  name = "guest"
}

resource "openstack_compute_keypair_v2" "key" {
  name       = "key"
  public_key = file("key.pub")
}

resource "openstack_networking_network_v2" "lan" {
  name        = "lan"
  description = "Größe & <more>"
  tags        = ["b", "a"]
}

resource "openstack_networking_subnet_v2" "lan" {
  name            = "lan"
  network_id      = openstack_networking_network_v2.lan.id
  cidr            = "10.7.0.0/24"
  dns_nameservers = ["203.0.113.3", "203.0.113.2"]
  allocation_pool {
    start = "10.7.0.20"
    end   = "10.7.0.200"
  }
}

resource "openstack_networking_router_v2" "gate" {
  name                = "gate"
  admin_state_up      = true
  external_network_id = data.openstack_networking_network_v2.public.id
}

resource "openstack_networking_router_interface_v2" "lan" {
  router_id = openstack_networking_router_v2.gate.id
  subnet_id = openstack_networking_subnet_v2.lan.id
}

resource "openstack_networking_secgroup_v2" "web" {
  name        = "web"
  description = "SSH from anywhere"
}

resource "openstack_networking_secgroup_rule_v2" "ssh" {
  security_group_id = openstack_networking_secgroup_v2.web.id
  direction         = "ingress"
  ethertype         = "IPv4"
  protocol          = "tcp"
  port_range_min    = 22
  port_range_max    = 22
  remote_ip_prefix  = "0.0.0.0/0"
}

resource "openstack_networking_port_v2" "web" {
  name               = "web"
  network_id         = openstack_networking_network_v2.lan.id
  admin_state_up     = true
  security_group_ids = [openstack_networking_secgroup_v2.web.id]
  fixed_ip {
    subnet_id  = openstack_networking_subnet_v2.lan.id
    ip_address = "10.7.0.10"
  }
  allowed_address_pairs {
    ip_address = "10.7.0.9"
  }
}

resource "openstack_networking_floatingip_v2" "web" {
  pool        = "public"
  description = "www"
  port_id     = openstack_networking_port_v2.web.id
  depends_on  = [openstack_networking_router_interface_v2.lan]
}
