# A certificate in the key manager, and a load balancer that terminates TLS with it.

terraform {
  required_providers {
    openstack = {
      source = "terraform-provider-openstack/openstack"
    }
  }
}

variable "certificate" {
  type = string
}

variable "subnet" {
  type = string
}

variable "members" {
  type = set(string)
}

resource "openstack_keymanager_secret_v1" "shop" {
  name                     = var.certificate
  secret_type              = "opaque"
  payload                  = filebase64("${var.certificate}.p12")
  payload_content_type     = "application/octet-stream"
  payload_content_encoding = "base64"

  lifecycle {
    create_before_destroy = true
  }
}

resource "openstack_lb_loadbalancer_v2" "shop" {
  name          = "shop"
  vip_subnet_id = var.subnet
}

resource "openstack_lb_listener_v2" "shop" {
  loadbalancer_id           = openstack_lb_loadbalancer_v2.shop.id
  protocol                  = "TERMINATED_HTTPS"
  protocol_port             = 443
  default_tls_container_ref = openstack_keymanager_secret_v1.shop.secret_ref
  insert_headers            = { X-Forwarded-Proto = "true" }
}

resource "openstack_lb_pool_v2" "shop" {
  listener_id = openstack_lb_listener_v2.shop.id
  protocol    = "HTTP"
  lb_method   = "ROUND_ROBIN"
}

resource "openstack_lb_member_v2" "shop" {
  for_each      = var.members
  pool_id       = openstack_lb_pool_v2.shop.id
  address       = each.key
  protocol_port = 8080
}

resource "openstack_networking_floatingip_v2" "shop" {
  pool    = "public"
  port_id = openstack_lb_loadbalancer_v2.shop.vip_port_id
}

output "address" {
  value = openstack_networking_floatingip_v2.shop.address
}
