# A typical first configuration: an image, a key, a network with a router, a security group, a port and a server.

terraform {
  required_providers {
    openstack = {
      source = "terraform-provider-openstack/openstack"
    }
  }
}

variable "image_file" {
  type = string
}

variable "stage" {
  type    = string
  default = "test"
}

variable "open_ports" {
  type    = list(number)
  default = [22, 80]
}

resource "openstack_images_image_v2" "shop" {
  name             = "shop"
  local_file_path  = var.image_file
  container_format = "bare"
  disk_format      = "raw"
  min_disk_gb      = 1
  tags             = ["shop"]
  properties = {
    team = "shop"
  }
}

resource "openstack_compute_keypair_v2" "shop" {
  name = "shop"
}

resource "openstack_networking_network_v2" "shop" {
  name        = "shop"
  description = "of ${var.stage}"
  tags        = ["shop", var.stage]
}

resource "openstack_networking_subnet_v2" "shop" {
  name            = "shop"
  network_id      = openstack_networking_network_v2.shop.id
  cidr            = "10.77.0.0/24"
  dns_nameservers = ["10.77.0.2", "10.77.0.3"]

  allocation_pool {
    start = "10.77.0.100"
    end   = "10.77.0.200"
  }
}

resource "openstack_networking_router_v2" "shop" {
  name = "shop"
}

resource "openstack_networking_router_interface_v2" "shop" {
  router_id = openstack_networking_router_v2.shop.id
  subnet_id = openstack_networking_subnet_v2.shop.id
}

resource "openstack_networking_secgroup_v2" "shop" {
  name        = "shop"
  description = "of ${var.stage}"
}

resource "openstack_networking_secgroup_rule_v2" "shop" {
  for_each = toset([for port in var.open_ports : tostring(port)])

  direction         = "ingress"
  ethertype         = "IPv4"
  protocol          = "tcp"
  port_range_min    = each.value
  port_range_max    = each.value
  remote_ip_prefix  = "0.0.0.0/0"
  security_group_id = openstack_networking_secgroup_v2.shop.id
}

resource "openstack_networking_port_v2" "shop" {
  name               = "shop"
  network_id         = openstack_networking_network_v2.shop.id
  security_group_ids = [openstack_networking_secgroup_v2.shop.id]

  fixed_ip {
    subnet_id  = openstack_networking_subnet_v2.shop.id
    ip_address = "10.77.0.150"
  }
}

resource "openstack_compute_servergroup_v2" "shop" {
  name     = "shop"
  policies = ["soft-anti-affinity"]
}

resource "openstack_compute_instance_v2" "shop" {
  name        = "shop"
  image_id    = openstack_images_image_v2.shop.id
  flavor_name = "m1.tiny"
  key_pair    = openstack_compute_keypair_v2.shop.name
  user_data   = "#cloud-config\n"
  tags        = ["shop"]

  metadata = {
    stage = var.stage
  }

  network {
    port = openstack_networking_port_v2.shop.id
  }

  scheduler_hints {
    group = openstack_compute_servergroup_v2.shop.id
  }
}
