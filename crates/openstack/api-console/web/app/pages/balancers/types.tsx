// The objects of the load balancer API, and their status.

import type { NamedResource } from "../../lib/openstack";
import { State, type Tone } from "../../parts/values";

export interface Part extends NamedResource {
  provisioning_status: string;
  operating_status: string;
  admin_state_up: boolean;
}

export interface Balancer extends Part {
  project_id: string;
  created_at: string;
  description: string;
  vip_address: string;
  vip_subnet_id: string;
  vip_network_id: string;
  vip_port_id: string;
  additional_vips: { ip_address: string }[];
  fault?: { message: string };
  /** Added by the console. */
  floating?: { id: string; floating_ip_address: string } | undefined;
}

export interface Certificate {
  ref: string;
  usage: string;
  subject: string;
  names: string[];
  expires_at: string | null;
}

export interface Listener extends Part {
  protocol: string;
  protocol_port: number;
  default_pool_id: string | null;
  allowed_cidrs: string[] | null;
  sni_container_refs: string[];
  tls_certificates?: Certificate[];
}

export interface Pool extends Part {
  protocol: string;
  lb_algorithm: string;
  members: { id: string }[];
  healthmonitor_id: string | null;
  tls_certificates?: Certificate[];
}

export interface Endpoint {
  address: string;
  protocol_port: number;
  subnet_id: string | null;
}

export type Member = Part & Endpoint & { weight: number };

export interface Monitor extends Part {
  type: string;
  delay: number;
  url_path: string | null;
}

const TONES: Record<string, Tone> = { ONLINE: "good", DEGRADED: "warn", DRAINING: "warn", ERROR: "bad" };
const CHANGES: Record<string, string> = {
  PENDING_CREATE: "creating",
  PENDING_UPDATE: "updating",
  PENDING_DELETE: "deleting",
  ERROR: "change failed",
};

/** The change in progress, or else the health. */
export function partState({ provisioning_status: change, operating_status: health, admin_state_up }: Part) {
  if (CHANGES[change]) return <State state={CHANGES[change]} tone={TONES[change] ?? "busy"} />;
  return <State state={admin_state_up === false ? "disabled" : health} tone={TONES[health] ?? "idle"} />;
}

export const endpointOf = ({ address, protocol_port }: Endpoint) =>
  `${address.includes(":") ? `[${address}]` : address}:${protocol_port}`;

export const terminatesTls = (it: { protocol?: string | undefined }) => it.protocol === "TERMINATED_HTTPS";

export const listenerName = (it: Listener) => `${terminatesTls(it) ? "HTTPS" : it.protocol} ${it.protocol_port}`;
