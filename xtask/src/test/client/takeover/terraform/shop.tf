# A real guest that boots from a volume, a stopped server with Nova's own root disk, and most other kinds of resources.

data "openstack_networking_qos_policy_v2" "limited" {
  name = "limited"
}

resource "openstack_identity_application_credential_v3" "deploy" {
  name        = "deploy"
  description = "for the pipeline"
  expires_at  = "2099-01-01T00:00:00Z"
}

resource "openstack_images_image_v2" "own" {
  name             = "own"
  local_file_path  = "own.img"
  container_format = "bare"
  disk_format      = "raw"
  min_disk_gb      = 1
  tags             = ["shop"]
  properties       = { team = "shop" }
}

resource "openstack_networking_network_v2" "back" {
  name = "back"
  mtu  = 1300
}

resource "openstack_networking_subnet_v2" "back" {
  network_id = openstack_networking_network_v2.back.id
  cidr       = "10.8.0.0/24"
  no_gateway = true
}

resource "openstack_networking_subnet_v2" "back6" {
  network_id        = openstack_networking_network_v2.back.id
  cidr              = "fd00:8::/64"
  ip_version        = 6
  ipv6_address_mode = "slaac"
  ipv6_ra_mode      = "slaac"
}

resource "openstack_networking_router_interface_v2" "back6" {
  router_id = openstack_networking_router_v2.gate.id
  subnet_id = openstack_networking_subnet_v2.back6.id
}

resource "openstack_networking_subnet_route_v2" "back" {
  subnet_id        = openstack_networking_subnet_v2.back.id
  destination_cidr = "10.20.0.0/16"
  next_hop         = "10.8.0.254"
}

resource "openstack_networking_router_route_v2" "vpn" {
  router_id        = openstack_networking_router_interface_v2.lan.router_id
  destination_cidr = "10.30.0.0/16"
  next_hop         = "10.7.0.9"
}

resource "openstack_networking_secgroup_v2" "db" {
  name                 = "db"
  delete_default_rules = true
  tags                 = ["db"]
}

resource "openstack_networking_secgroup_rule_v2" "db" {
  security_group_id = openstack_networking_secgroup_v2.db.id
  description       = "from the web servers"
  direction         = "ingress"
  ethertype         = "IPv4"
  protocol          = "6"
  port_range_min    = 5432
  port_range_max    = 5433
  remote_group_id   = openstack_networking_secgroup_v2.web.id
}

resource "openstack_networking_port_v2" "spare" {
  name                  = "spare"
  network_id            = openstack_networking_network_v2.lan.id
  admin_state_up        = false
  port_security_enabled = false
  qos_policy_id         = data.openstack_networking_qos_policy_v2.limited.id
  fixed_ip {
    subnet_id  = openstack_networking_subnet_v2.lan.id
    ip_address = "10.7.0.9"
  }
  extra_dhcp_option {
    name  = "bootfile-name"
    value = "pxelinux.0"
  }
}

resource "openstack_networking_port_v2" "child" {
  name       = "child"
  network_id = openstack_networking_subnet_v2.back.network_id
  depends_on = [openstack_networking_subnet_v2.back6]
}

resource "openstack_networking_trunk_v2" "spare" {
  name           = "spare"
  admin_state_up = true
  port_id        = openstack_networking_port_v2.spare.id
  sub_port {
    port_id           = openstack_networking_port_v2.child.id
    segmentation_type = "vlan"
    segmentation_id   = 7
  }
}

resource "openstack_networking_floatingip_v2" "forwarded" {
  pool = "public"
}

resource "openstack_networking_portforwarding_v2" "mail" {
  floatingip_id       = openstack_networking_floatingip_v2.forwarded.id
  protocol            = "tcp"
  external_port       = 2525
  internal_port       = 25
  internal_port_id    = openstack_networking_port_v2.spare.id
  internal_ip_address = "10.7.0.9"
  depends_on          = [openstack_networking_router_interface_v2.lan]
}

resource "openstack_blockstorage_volume_v3" "root" {
  name     = "root"
  size     = 2
  image_id = data.openstack_images_image_v2.guest.id
}

# A copy of it would not fit into the downtime.
resource "openstack_blockstorage_volume_v3" "data" {
  name        = "data"
  description = "orders"
  size        = 100
  metadata    = { tier = "gold" }
}

resource "openstack_blockstorage_volume_v3" "db" {
  name = "db"
  size = 1
}

resource "openstack_blockstorage_volume_v3" "clone" {
  name          = "clone"
  size          = 1
  source_vol_id = openstack_blockstorage_volume_v3.db.id
}

resource "openstack_compute_servergroup_v2" "apart" {
  name     = "apart"
  policies = ["soft-anti-affinity"]
}

resource "openstack_compute_instance_v2" "web" {
  name              = "Web 1"
  flavor_name       = "old.small"
  availability_zone = "nova"
  key_pair          = openstack_compute_keypair_v2.key.name
  metadata          = { guest = "real" }
  tags              = ["shop", "front"]
  user_data         = "#!/bin/sh\necho once >> /var/first-boots\n"
  network {
    port = openstack_networking_port_v2.web.id
  }
  block_device {
    uuid             = openstack_blockstorage_volume_v3.root.id
    source_type      = "volume"
    destination_type = "volume"
  }
  block_device {
    uuid             = openstack_blockstorage_volume_v3.data.id
    source_type      = "volume"
    destination_type = "volume"
    boot_index       = -1
  }
  scheduler_hints {
    group = openstack_compute_servergroup_v2.apart.id
  }
}

resource "openstack_compute_instance_v2" "db" {
  name            = "db"
  flavor_name     = "old.small"
  image_name      = "guest"
  security_groups = ["default", openstack_networking_secgroup_v2.db.name]
  config_drive    = true
  power_state     = "shutoff"
  network {
    uuid = openstack_networking_subnet_v2.lan.network_id
  }
  network {
    uuid = openstack_networking_port_v2.child.network_id
  }
  network {
    name = "office"
  }
  scheduler_hints {
    group = openstack_compute_servergroup_v2.apart.id
  }
}

resource "openstack_compute_volume_attach_v2" "db" {
  instance_id = openstack_compute_instance_v2.db.id
  volume_id   = openstack_blockstorage_volume_v3.clone.source_vol_id
}
