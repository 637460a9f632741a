// The one stream of this tab. It is closed while the tab is hidden.

import { MARK, pause } from "./http";
import { refresh, session } from "./session";
import { Shared } from "./shared";

export interface CellEvent {
  type: string;
  subject: string;
  at_us: number;
  data: { name?: string; state?: string; request_id?: string; host?: string; fault?: string };
}

interface News {
  changed: string[];
  events: CellEvent[];
  missed: number;
}

/** The cell sends a line every 15 seconds at least. */
const SILENT_MS = 25_000;
const PAUSE_MS_MAX = 3000;
export const EVENTS_KEPT = 500;
/** Among the changes: anything may have changed. */
export const EVERYTHING = "*";

/** The kinds of things that the last message named. */
export const changes = new Shared<string[]>([]);
/** `undefined`: the first connection is being made. */
export const isLive = new Shared<boolean | undefined>(undefined);
/** Since this tab was opened, the newest first. */
export const heard = new Shared({ events: [] as (CellEvent & { number: number })[], hasGaps: false });

let count = 0;
let following: AbortController | undefined;

function take({ changed, events, missed }: News): void {
  if (changed.length) changes.value = changed;
  if (!events.length) return;
  const numbered = events.map((event) => ({ ...event, number: count++ })).reverse();
  const { events: before, hasGaps } = heard.value;
  heard.value = { events: [...numbered, ...before].slice(0, EVENTS_KEPT), hasGaps: hasGaps || missed > 0 };
}

/** Listens until the stream ends; whether it had begun. */
async function listen(wanted: AbortSignal): Promise<boolean> {
  const silent = new AbortController();
  const wait = () => setTimeout(() => silent.abort(), SILENT_MS);
  let [timer, hasBegun, rest] = [wait(), false, ""];
  try {
    const response = await fetch("/console/live", { headers: MARK, signal: AbortSignal.any([wanted, silent.signal]) });
    const reader = response.ok ? response.body?.pipeThrough(new TextDecoderStream()).getReader() : undefined;
    for (let piece = await reader?.read(); piece?.value; piece = await reader?.read()) {
      clearTimeout(timer);
      timer = wait();
      if (!hasBegun) [hasBegun, isLive.value, changes.value] = [true, true, [EVERYTHING]];
      const lines = (rest + piece.value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) take(JSON.parse(line));
    }
  } catch {
    // A stream that breaks has ended like any other.
  }
  clearTimeout(timer);
  return hasBegun;
}

async function follow(wanted: AbortSignal): Promise<void> {
  for (let failures = 0; ; ) {
    failures = (await listen(wanted)) ? 0 : failures + 1;
    if (wanted.aborted) return;
    heard.value = { ...heard.value, hasGaps: true };
    if (failures) isLive.value = false;
    // It also ends with the login.
    void refresh();
    await pause(Math.min(50 * 2 ** failures, PAUSE_MS_MAX) * (1 + Math.random()));
  }
}

function followIfSeen(): void {
  following?.abort();
  following = new AbortController();
  if (session.value && !document.hidden) void follow(following.signal);
}

session.listen(() => {
  heard.value = { events: [], hasGaps: false };
  followIfSeen();
});
document.addEventListener("visibilitychange", () => {
  if (document.hidden) heard.value = { ...heard.value, hasGaps: true };
  // Another tab may have logged in as somebody else.
  else if (session.value !== undefined) void refresh();
  followIfSeen();
});
