# A configuration that is wider than Terraform's parallelism: many servers, each with its own port.

terraform {
  required_providers {
    openstack = {
      source = "terraform-provider-openstack/openstack"
    }
  }
}

variable "servers" {
  type = number
}

resource "openstack_networking_network_v2" "shop" {
  name = "shop"
}

resource "openstack_networking_subnet_v2" "shop" {
  network_id = openstack_networking_network_v2.shop.id
  cidr       = "10.77.0.0/24"
}

resource "openstack_networking_secgroup_v2" "shop" {
  name = "shop"
}

resource "openstack_networking_port_v2" "shop" {
  count = var.servers

  network_id         = openstack_networking_network_v2.shop.id
  security_group_ids = [openstack_networking_secgroup_v2.shop.id]

  fixed_ip {
    subnet_id = openstack_networking_subnet_v2.shop.id
  }
}

resource "openstack_compute_instance_v2" "shop" {
  count = var.servers

  name        = "shop-${count.index}"
  image_name  = "tiny"
  flavor_name = "m1.tiny"

  network {
    port = openstack_networking_port_v2.shop[count.index].id
  }
}
