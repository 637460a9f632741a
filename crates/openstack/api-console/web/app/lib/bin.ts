// The recycle bin's API: its entries, and the plans and runs of undos.

import { count } from "./format";
import { get, ignoreNotFound, pause, post, recycleBin } from "./http";
import { isOperator } from "./session";

export const BIN_TOPICS = ["recycle bin entry", "undo"];
const PAGE_MAX = 1000;
const POLL_MS = 300;
/** After this time, the plan names a deletion that is still running. */
const DELETION_WAIT_MS = 20_000;

export interface Entry {
  id: string;
  kind: string;
  resource_id: string;
  name: string;
  deleted_at: string;
  expires_at: string;
  is_pinned: boolean;
  state: "retained" | "restoring";
  size_bytes: number;
}

interface EntryPage {
  entries: Entry[];
  next_marker: string;
  retention_seconds: number;
}

export interface Selection {
  project: string | undefined;
  since?: string;
  /** Ids of resources or of entries. */
  resources?: string[];
  /** Accepts the plan's alternatives to conflicts. */
  adapt?: boolean;
}

export interface PlanItem {
  kind: string;
  id: string;
  name: string;
  status?: "restore" | "conflict" | "skipped";
  reason: string;
  notes?: string[];
  alternative?: string;
}

export interface Plan {
  digest: string;
  items: PlanItem[];
  firewall_rules: string[];
  public_addresses: string[];
  sharing: string[];
}

export interface Run {
  id: string;
  status: "running" | "done" | "incomplete";
  total: number;
  restored: number;
  problems: PlanItem[];
}

/** Only operators may name a project. */
const scopeTo = (project: string | undefined) => ({ project_id: (isOperator() && project) || undefined });
const toBody = ({ project, ...rest }: Selection, digest?: string) => ({
  undo: { ...scopeTo(project), ...rest, digest },
});

export async function loadEntries(project: string | undefined, marker = ""): Promise<EntryPage> {
  const page = await get<EntryPage>(recycleBin("entries", { ...scopeTo(project), limit: PAGE_MAX, marker }));
  if (!page.next_marker) return page;
  const rest = await loadEntries(project, page.next_marker);
  return { ...rest, entries: page.entries.concat(rest.entries) };
}

/** In seconds. Zero: deletions are final. */
export const loadRetention = async (project: string | undefined) =>
  (await get<EntryPage>(recycleBin("entries", { ...scopeTo(project), limit: 1 }))).retention_seconds;

export const loadPlan = async (selection: Selection) =>
  (await post<{ plan: Plan }>(recycleBin("plans"), toBody(selection))).plan;

/** Runs `plan` to its end. The cell refuses a plan that has changed. */
export async function runUndo(selection: Selection, plan: Plan | undefined, report: (run: Run) => void): Promise<Run> {
  let { undo } = await post<{ undo: Run }>(recycleBin("undos"), toBody(selection, plan?.digest));
  while (undo.status === "running") {
    report(undo);
    await pause(POLL_MS);
    ({ undo } = await get<{ undo: Run }>(recycleBin(`undos/${undo.id}`)));
  }
  return undo;
}

/** Most deletions continue after their response, and reach the bin when they end. */
export async function waitUntilDeleted(paths: string[]): Promise<void> {
  const end = performance.now() + DELETION_WAIT_MS;
  for (const path of paths)
    while (performance.now() < end && (await get(path).catch(ignoreNotFound))) await pause(POLL_MS);
}

/** Rounded down, so that it never promises too much. */
export function formatRetention(seconds: number): string {
  const units = { day: 86_400, hour: 3600, minute: 60 };
  const [unit, length] = Object.entries(units).find(([, it]) => seconds >= 2 * it) ?? ["second", 1];
  return count(Math.floor(seconds / length), unit);
}
