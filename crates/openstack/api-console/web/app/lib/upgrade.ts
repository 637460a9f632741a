// The progress of an upgrade, for operators.

/** `cell("upgrade")` */
export interface Upgrade {
  format: number;
  newest_format: number;
  processes: { identity: string; release: string; format: number; connected: boolean; enforced_format: number }[];
  blockers: string[];
  next_step: string;
}

export const UPGRADE_TOPICS = ["liveness", "mark of the cell", "release of a process"];
