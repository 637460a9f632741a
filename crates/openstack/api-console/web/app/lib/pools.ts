// Responses about storage pools and their content, for operators.

export interface StoragePool {
  id: string;
  name: string;
  protocol: "local" | "ceph" | "nfs";
  status: "healthy" | "degraded" | "nearly-full" | "full" | "unavailable";
  is_default: boolean;
  has_root_disks: boolean;
  /** 0 if no node has measured it. */
  total_bytes: number;
  free_bytes: number;
  nodes: number;
  fault_count: number;
  faults: { node: string; reason: string }[];
  volumes: number;
  volume_gib: number;
  snapshots: number;
  snapshot_gib: number;
}

/** `cell("pools")` */
export interface Pools {
  pools: StoragePool[];
  settings: { key: string; scope: string; value: string }[];
}

export interface StoredVolume {
  id: string;
  name: string;
  kind: "volume" | "snapshot" | "disk";
  gib: number;
  status: string;
  project: string;
  project_name: string;
  server: string;
  server_name: string;
  node: string;
}

/** `cell("volumes", { node | pool, marker, limit })` */
export interface StoredVolumes {
  volumes: StoredVolume[];
  next_marker: string;
  count: number;
}

export const POOL_TOPICS = ["liveness", "node", "volume", "claim of capacity", "configuration value"];
