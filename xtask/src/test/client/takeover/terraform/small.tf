# One server with Nova's own root disk, and a volume.

variable "guest" {
  default = "real"
}

variable "root_disk" {
  default = "ceph"
}

variable "volume_type" {
  default = "ceph"
}

resource "openstack_blockstorage_volume_v3" "data" {
  name        = "data"
  size        = 1
  volume_type = var.volume_type
}

resource "openstack_compute_instance_v2" "web" {
  name        = "web"
  flavor_name = "old.small"
  image_id    = data.openstack_images_image_v2.guest.id
  key_pair    = openstack_compute_keypair_v2.key.name
  metadata    = { guest = var.guest, disk = var.root_disk }
  network {
    port = openstack_networking_port_v2.web.id
  }
  block_device {
    uuid                  = data.openstack_images_image_v2.guest.id
    source_type           = "image"
    destination_type      = "local"
    delete_on_termination = true
  }
  block_device {
    uuid             = openstack_blockstorage_volume_v3.data.id
    source_type      = "volume"
    destination_type = "volume"
    boot_index       = -1
  }
}
