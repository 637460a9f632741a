// Responses about one node and its maintenance, for operators.

import type { CellNode } from "./cell";

export type MaintenanceAction = "drain" | "return" | "fence" | "fence-rebuild";

/** `cell("node", { node })` */
export interface NodeDetails {
  node: CellNode;
  id: string;
  /** 1,000,000 × major + 1,000 × minor + patch. */
  hypervisor_version: number;
  facts: Record<string, string>;
  traits: string[];
  booted_us: number;
  started_us: number;
  is_removed: boolean;
  is_drained: boolean;
  fence: { by: string; at_us: number } | null;
  maintenance: Maintenance[];
  devices: { address: string; class: string; consumer: string; server_name: string }[];
  volumes: number;
  as_of_us: number;
}

/** A running drain or fence. */
export interface Maintenance {
  action: MaintenanceAction;
  operation: string;
  accepted_us: number;
  since: number;
  concurrency: number;
  migrated: number;
}

export interface PlanRow {
  kind: "server" | "volume" | "snapshot" | "load balancer";
  id: string;
  name: string;
  plan: "live-migration" | "migration" | "evacuation" | "failover" | "with-server" | "busy" | "stays";
  why: string;
  destination: string;
}

/** `cell("plan", { node, action, since })` */
export interface Plan {
  /** The first 500 of `count`. */
  rows: PlanRow[];
  count: number;
  remaining: number;
  staying: number;
  revision: number;
  under_way: boolean;
  waits_for: string;
  fence_levels: string[];
  fence_problems: string[];
}

export const MAINTENANCE_TOPICS = ["liveness", "node", "fence", "operation", "server", "volume", "load balancer"];
