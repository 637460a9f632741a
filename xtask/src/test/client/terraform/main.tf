# A typical first configuration: an image, a key, a network with a router, a security group, a port, a server and a load balancer.
# The port has a QoS policy and a forwarded port of a floating IP, and is the parent of a trunk.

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

resource "openstack_networking_network_v2" "outside" {
  name     = "outside"
  external = true
}

resource "openstack_networking_subnet_v2" "outside" {
  network_id  = openstack_networking_network_v2.outside.id
  cidr        = "198.51.100.0/24"
  enable_dhcp = false
}

resource "openstack_networking_router_v2" "shop" {
  name                = "shop"
  external_network_id = openstack_networking_subnet_v2.outside.network_id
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

resource "openstack_networking_address_group_v2" "office" {
  name      = "office"
  addresses = ["192.0.2.0/28", var.stage == "test" ? "192.0.2.64/28" : "192.0.2.128/28"]
}

resource "openstack_networking_secgroup_rule_v2" "office" {
  direction               = "ingress"
  ethertype               = "IPv4"
  remote_address_group_id = openstack_networking_address_group_v2.office.id
  security_group_id       = openstack_networking_secgroup_v2.shop.id
}

resource "openstack_networking_qos_policy_v2" "shop" {
  name        = "shop"
  description = "of ${var.stage}"
}

resource "openstack_networking_qos_bandwidth_limit_rule_v2" "shop" {
  qos_policy_id = openstack_networking_qos_policy_v2.shop.id
  max_kbps      = var.stage == "test" ? 10000 : 100000
}

resource "openstack_networking_qos_dscp_marking_rule_v2" "shop" {
  qos_policy_id = openstack_networking_qos_policy_v2.shop.id
  dscp_mark     = 26
}

resource "openstack_networking_port_v2" "shop" {
  name               = "shop"
  network_id         = openstack_networking_network_v2.shop.id
  security_group_ids = [openstack_networking_secgroup_v2.shop.id]
  qos_policy_id      = openstack_networking_qos_policy_v2.shop.id

  fixed_ip {
    subnet_id  = openstack_networking_subnet_v2.shop.id
    ip_address = "10.77.0.150"
  }
}

resource "openstack_networking_floatingip_v2" "ssh" {
  pool       = openstack_networking_network_v2.outside.name
  depends_on = [openstack_networking_router_interface_v2.shop]
}

resource "openstack_networking_portforwarding_v2" "ssh" {
  floatingip_id       = openstack_networking_floatingip_v2.ssh.id
  protocol            = "tcp"
  external_port       = var.stage == "test" ? 2201 : 2202
  internal_port       = 22
  internal_port_id    = openstack_networking_port_v2.shop.id
  internal_ip_address = "10.77.0.150"
}

resource "openstack_networking_network_v2" "storage" {
  name = "storage"
}

resource "openstack_networking_subnet_v2" "storage" {
  network_id = openstack_networking_network_v2.storage.id
  cidr       = "10.78.0.0/24"
}

resource "openstack_networking_port_v2" "storage" {
  name       = "storage"
  network_id = openstack_networking_subnet_v2.storage.network_id
}

resource "openstack_networking_trunk_v2" "shop" {
  name           = "shop"
  port_id        = openstack_networking_port_v2.shop.id
  admin_state_up = true
  tags           = ["shop", var.stage]

  sub_port {
    port_id           = openstack_networking_port_v2.storage.id
    segmentation_type = "vlan"
    segmentation_id   = var.stage == "test" ? 100 : 200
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
    port = openstack_networking_trunk_v2.shop.port_id
  }

  scheduler_hints {
    group = openstack_compute_servergroup_v2.shop.id
  }
}

resource "openstack_lb_loadbalancer_v2" "shop" {
  name          = "shop"
  description   = "of ${var.stage}"
  vip_subnet_id = openstack_networking_subnet_v2.shop.id
  vip_address   = "10.77.0.160"
  tags          = ["shop", var.stage]
}

resource "openstack_networking_floatingip_v2" "shop" {
  pool       = openstack_networking_network_v2.outside.name
  port_id    = openstack_lb_loadbalancer_v2.shop.vip_port_id
  depends_on = [openstack_networking_router_interface_v2.shop]
}

resource "openstack_lb_listener_v2" "shop" {
  name            = "shop"
  description     = "of ${var.stage}"
  loadbalancer_id = openstack_lb_loadbalancer_v2.shop.id
  protocol        = "HTTP"
  protocol_port   = 80
  allowed_cidrs   = ["10.77.0.0/24"]

  insert_headers = {
    X-Forwarded-For = "true"
  }
}

resource "openstack_lb_pool_v2" "shop" {
  name        = "shop"
  description = "of ${var.stage}"
  listener_id = openstack_lb_listener_v2.shop.id
  protocol    = "HTTP"
  lb_method   = "ROUND_ROBIN"

  persistence {
    type = "HTTP_COOKIE"
  }
}

resource "openstack_lb_members_v2" "shop" {
  pool_id = openstack_lb_pool_v2.shop.id

  dynamic "member" {
    for_each = var.open_ports

    content {
      address       = openstack_compute_instance_v2.shop.access_ip_v4
      protocol_port = member.value
      subnet_id     = openstack_networking_subnet_v2.shop.id
    }
  }
}

resource "openstack_lb_monitor_v2" "shop" {
  pool_id     = openstack_lb_pool_v2.shop.id
  type        = "HTTP"
  url_path    = "/${var.stage}"
  delay       = 5
  timeout     = 3
  max_retries = 2
}

resource "openstack_lb_l7policy_v2" "shop" {
  listener_id  = openstack_lb_listener_v2.shop.id
  action       = "REDIRECT_TO_URL"
  redirect_url = "https://shop.example/${var.stage}"
}

resource "openstack_lb_l7rule_v2" "shop" {
  l7policy_id  = openstack_lb_l7policy_v2.shop.id
  type         = "PATH"
  compare_type = "STARTS_WITH"
  value        = "/old/${var.stage}"
}

resource "openstack_keymanager_secret_v1" "shop" {
  name                 = "shop"
  payload              = "first line\nsecond line\n"
  payload_content_type = "text/plain"
  secret_type          = "passphrase"
  expiration           = "2999-01-01T00:00:00Z"
  metadata             = { stage = var.stage, (var.stage) = "yes" }
  acl {
    read {
      project_access = false
      users          = [var.stage]
    }
  }
}

resource "openstack_keymanager_secret_v1" "binary" {
  name                     = "binary"
  payload                  = "/wAK"
  payload_content_type     = "application/octet-stream"
  payload_content_encoding = "base64"
}

data "openstack_keymanager_secret_v1" "shop" {
  name = openstack_keymanager_secret_v1.shop.name
}

resource "openstack_keymanager_container_v1" "shop" {
  name = "shop"
  type = "generic"
  secret_refs {
    name       = "password"
    secret_ref = openstack_keymanager_secret_v1.shop.secret_ref
  }
  acl {
    read {
      users = [var.stage]
    }
  }
}
