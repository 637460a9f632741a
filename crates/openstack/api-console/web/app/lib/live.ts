// This tab's change stream. It is closed while the tab is hidden.

import { CSRF_HEADER, pause } from "./http";
import { refresh, session } from "./session";
import { Shared } from "./shared";

export interface CellEvent {
  type: string;
  subject: string;
  at_us: number;
  data: { name?: string; state?: string; request_id?: string; host?: string; fault?: string };
}

interface StreamMessage {
  changed: string[];
  events: CellEvent[];
  missed: number;
}

/** The cell sends a line every 15 seconds at least. */
const IDLE_TIMEOUT_MS = 25_000;
const PAUSE_MS_MAX = 3000;
export const EVENTS_MAX = 500;
/** The topic that invalidates all data. */
export const EVERYTHING = "*";

/** The topics in the last message. */
export const changes = new Shared<string[]>([]);
/** `undefined` during the first connection attempt. */
export const isLive = new Shared<boolean | undefined>(undefined);
/** Events since this tab was opened, newest first. */
export const eventLog = new Shared({ events: [] as (CellEvent & { number: number })[], hasGaps: false });

/** Refetches all data on the page. */
export function reloadAll(): void {
  changes.value = [EVERYTHING];
}

let count = 0;
let following: AbortController | undefined;

function apply({ changed, events, missed }: StreamMessage): void {
  if (changed.length) changes.value = changed;
  if (!events.length) return;
  const numbered = events.map((event) => ({ ...event, number: count++ })).reverse();
  const { events: before, hasGaps } = eventLog.value;
  eventLog.value = { events: [...numbered, ...before].slice(0, EVENTS_MAX), hasGaps: hasGaps || missed > 0 };
}

/** Reads the stream to its end. Returns whether it had started. */
async function listen(wanted: AbortSignal): Promise<boolean> {
  const silent = new AbortController();
  const wait = () => setTimeout(() => silent.abort(), IDLE_TIMEOUT_MS);
  let [timer, hasBegun, rest] = [wait(), false, ""];
  try {
    const response = await fetch("/console/live", {
      headers: CSRF_HEADER,
      signal: AbortSignal.any([wanted, silent.signal]),
    });
    const reader = response.ok ? response.body?.pipeThrough(new TextDecoderStream()).getReader() : undefined;
    for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
      clearTimeout(timer);
      timer = wait();
      if (!hasBegun) [hasBegun, isLive.value, changes.value] = [true, true, [EVERYTHING]];
      const lines = (rest + chunk.value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) apply(JSON.parse(line));
    }
  } catch {
    // A broken stream is treated as ended.
  }
  clearTimeout(timer);
  return hasBegun;
}

async function follow(wanted: AbortSignal): Promise<void> {
  for (let failures = 0; ;) {
    failures = (await listen(wanted)) ? 0 : failures + 1;
    if (wanted.aborted) return;
    eventLog.value = { ...eventLog.value, hasGaps: true };
    if (failures) isLive.value = false;
    // The stream also ends when the session expires.
    void refresh();
    await pause(Math.min(50 * 2 ** failures, PAUSE_MS_MAX) * (1 + Math.random()));
  }
}

function followIfVisible(): void {
  following?.abort();
  following = new AbortController();
  if (session.value && !document.hidden) void follow(following.signal);
}

session.listen(() => {
  eventLog.value = { events: [], hasGaps: false };
  followIfVisible();
});
document.addEventListener("visibilitychange", () => {
  if (document.hidden) eventLog.value = { ...eventLog.value, hasGaps: true };
  // Another tab may have logged in as another user.
  else if (session.value !== undefined) void refresh();
  followIfVisible();
});
