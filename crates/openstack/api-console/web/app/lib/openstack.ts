// The fields of OpenStack API responses that pages use.

import type { ServerFacts } from "./server-facts";

export interface NamedResource {
  id: string;
  name: string;
}

export interface Flavor extends NamedResource {
  vcpus: number;
  ram: number;
  disk: number;
}

export interface Server extends NamedResource {
  status: string;
  tenant_id: string;
  created: string;
  key_name: string | null;
  locked: boolean;
  /** Empty if no host was found. */
  hostId: string;
  image: { id: string } | "";
  flavor: Omit<Flavor, keyof NamedResource> & { original_name: string };
  fault?: { message: string; details?: string };
  host_status?: string;
  security_groups?: { name: string }[];
  addresses: Record<string, { addr: string; version: number; "OS-EXT-IPS:type": "fixed" | "floating" }[]>;
  "OS-EXT-STS:task_state": string | null;
  "OS-EXT-AZ:availability_zone": string;
  "OS-EXT-SRV-ATTR:host"?: string | null;
  "os-extended-volumes:volumes_attached"?: { id: string }[];
  "mainstay:console"?: ServerFacts;
  tags: string[];
  metadata: Record<string, string>;
}

export interface Action {
  action: string;
  instance_uuid: string;
  request_id: string;
  start_time: string;
  updated_at: string;
  message: string | null;
  events?: { event: string; start_time: string; finish_time: string | null; result: string; details?: string | null }[];
}

export interface Volume extends NamedResource {
  status: string;
  size: number;
  created_at: string;
  attachments: { server_id: string; device: string | null }[];
  "os-vol-tenant-attr:tenant_id": string;
  description: string | null;
  volume_type: string;
  bootable: "true" | "false";
  encrypted: boolean;
  snapshot_id: string | null;
  metadata: Record<string, string>;
  volume_image_metadata?: { image_id?: string };
  "os-vol-host-attr:host"?: string | null;
}

export interface Image extends NamedResource {
  status: string;
  size: number | null;
  disk_format: string | null;
  visibility: string;
  owner: string;
  created_at: string;
  virtual_size: number | null;
  min_disk: number;
  min_ram: number;
  protected: boolean;
  image_type?: string;
  backup_type?: string;
  instance_uuid?: string;
  /** The volumes of a server's backup or snapshot, as JSON. */
  block_device_mapping?: string;
  os_glance_failed_import?: string;
  /** Only server backups have these read-only attributes. */
  os_glance_verified_at?: string;
  os_glance_damaged?: string;
  os_glance_server?: string;
}

export interface Network extends NamedResource {
  project_id: string;
  shared: boolean;
  mtu: number;
  status: string;
  "router:external": boolean;
  /** Only administrators get the provider attributes. */
  "provider:network_type"?: string;
  "provider:physical_network"?: string | null;
  "provider:segmentation_id"?: number | null;
  created_at: string;
}

export interface Subnet extends NamedResource {
  network_id: string;
  cidr: string;
  gateway_ip: string | null;
  enable_dhcp: boolean;
  project_id: string;
  dns_nameservers: string[];
  "router:external": boolean;
}

export interface Port extends NamedResource {
  device_id: string;
  device_owner: string;
  mac_address: string;
  status: string;
  fixed_ips: { ip_address: string; subnet_id: string }[];
  project_id: string;
  network_id: string;
  security_groups: string[];
}

export interface Rule {
  id: string;
  direction: "ingress" | "egress";
  ethertype: string;
  protocol: string | null;
  port_range_min: number | null;
  port_range_max: number | null;
  remote_ip_prefix: string | null;
  remote_group_id: string | null;
  remote_address_group_id: string | null;
}

export interface SecurityGroup extends NamedResource {
  project_id: string;
  security_group_rules: Rule[];
  description: string;
  created_at: string;
}

export interface Route {
  destination: string;
  nexthop: string;
}

export interface Router extends NamedResource {
  status: string;
  external_gateway_info: { network_id: string; enable_snat: boolean; external_fixed_ips: Port["fixed_ips"] } | null;
  project_id: string;
  created_at: string;
  routes: Route[];
}

export interface FloatingIp {
  id: string;
  floating_ip_address: string;
  fixed_ip_address: string | null;
  port_details?: Pick<Port, "name" | "device_id" | "device_owner"> | null;
  project_id: string;
  status: string;
  floating_network_id: string;
  port_id: string | null;
  port_forwardings: unknown[];
}

export interface KeyPair {
  name: string;
  fingerprint: string;
}

/** Floating IPs first, then IPv4: the first address is the best for SSH. */
export function addressesOf(server: Server) {
  const all = Object.entries(server.addresses).flatMap(([network, list]) =>
    list.map((it) => ({
      network,
      address: it.addr,
      isFloating: it["OS-EXT-IPS:type"] === "floating",
      version: it.version,
    })),
  );
  return all.sort((one, other) => +other.isFloating - +one.isFloating || one.version - other.version);
}
