// A month's usage by project.

export interface UsageFigures {
  servers: number;
  server_hours: number;
  vcpu_hours: number;
  memory_gib_hours: number;
  disk_gib_hours: number;
  volumes: number;
  volume_gib_hours: number;
  snapshots: number;
  snapshot_gib_hours: number;
  backups: number;
  backup_gib_hours: number;
  images: number;
  image_gib_hours: number;
  floating_ips: number;
  floating_ip_hours: number;
  load_balancers: number;
  load_balancer_hours: number;
}

export interface ProjectUsage extends UsageFigures {
  project_id: string;
  project_name: string;
  project_deleted: boolean;
}

/** `cell("usage", { month, project, sort_key, sort_dir, offset, limit })` */
export interface UsageReport {
  month: string;
  from: string;
  until: string;
  complete: boolean;
  gaps: string[];
  projects: ProjectUsage[];
  /** The number of projects on all pages, and their sums. */
  count: number;
  totals: UsageFigures;
}
