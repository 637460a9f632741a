// Backup policies: the metadata item, and the cell's list of their next and last backups.

import { cell, get, type Parameters } from "./http";

export const POLICY_KEY = "mainstay:backup";

export type ScheduledKind = "volume" | "server";

export interface Scheduled {
  id: string;
  metadata?: Record<string, string>;
}

export interface LastBackup {
  status: string;
  created_at?: string | number;
}

export interface ScheduleRow extends Scheduled {
  name: string;
  project_id: string;
  policy: string;
  /** `null` until a coordinator has adopted the policy. */
  due_us: number | null;
  last: LastBackup | null;
}

/** The policy's text, or "" if there is none. */
export const policyOf = ({ metadata }: Scheduled) => (metadata?.[POLICY_KEY] ?? "").trim().replace(/^(off|none)$/i, "");

export async function listSchedules(kind: ScheduledKind, parameters: Parameters): Promise<ScheduleRow[]> {
  const { schedules } = await get<{ schedules: ScheduleRow[] }>(cell("schedules", { kind, ...parameters }));
  return schedules.map((it) => ({ ...it, metadata: { [POLICY_KEY]: it.policy } }));
}
