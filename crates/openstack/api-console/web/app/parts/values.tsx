// Single values: states, times, amounts, and names resolved from ids.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { age, capital, micros, number } from "../lib/format";
import { type Kind, linkTo } from "../lib/kinds";
import { cachedName, nameChanges, requestName } from "../lib/names";
import type { Server } from "../lib/openstack";
import { Shared } from "../lib/shared";

export type Tone = "good" | "busy" | "idle" | "warn" | "bad";

const TONES: [Tone, RegExp][] = [
  ["good", /^(active|available|in-use|alive|up|online|enabled|completed)$/i],
  ["bad", /error|killed|dead|unreachable|failed/i],
  ["warn", /^(verify_resize|rescue|suspected|deactivated|degraded|draining)$/i],
  ["idle", /^(shutoff|paused|suspended|shelved.*|down|left|deleted|queued|offline|disabled|no_monitor)$/i],
];
const WORDS: Record<string, string> = {
  BUILD: "Building",
  SHUTOFF: "Stopped",
  VERIFY_RESIZE: "Resized",
  SHELVED_OFFLOADED: "Shelved",
};
export const stateWord = (state: string) => WORDS[state] ?? capital(state.toLowerCase().replace(/[_-]/g, " "));

/** A coloured state label, highlighted when it changes. */
export function State({ state, tone }: { state: string; tone?: Tone | undefined }) {
  const first = useRef({ state, hasChanged: false }).current;
  first.hasChanged ||= first.state !== state;
  const shown = tone ?? TONES.find(([, states]) => states.test(state))?.[0] ?? "busy";
  return (
    <span key={state} class={`state ${shown}${first.hasChanged ? " changed" : ""}`}>
      {stateWord(state)}
    </span>
  );
}

export const isHostUnreachable = (server: Server) => ["UNKNOWN", "DOWN"].includes(server.host_status ?? "");

export function ServerState({ server }: { server: Server }) {
  if (isHostUnreachable(server)) return <State state="host unreachable" tone="bad" />;
  const task = server.status === "BUILD" ? null : server["OS-EXT-STS:task_state"];
  return <State state={task ?? server.status} tone={task ? "busy" : undefined} />;
}

const seconds = new Shared(0);
setInterval(() => document.hidden || seconds.value++, 1000);

/** Relative time. `bare` omits "ago". */
export function Ago({ at, bare }: { at: string | number; bare?: boolean }) {
  const then = typeof at === "string" ? micros(at) : at;
  const text = () => age(Date.now() * 1000 - then);
  const [, draw] = useState("");
  useEffect(() => seconds.listen(() => draw(text())), [then]);
  const date = new Date(then / 1000);
  // Locale formats are slow, and a list has fifty times.
  const addTitle = (event: Event) => (event.currentTarget as HTMLElement).setAttribute("title", date.toLocaleString());
  return (
    <time dateTime={date.toISOString()} onPointerEnter={addTitle}>
      {text()}
      {bare ? "" : " ago"}
    </time>
  );
}

export interface Amount {
  name: string;
  used: number;
  /** Negative: unlimited. */
  limit: number;
  shown?: ((value: number) => string) | undefined;
}

export const share = ({ used, limit }: Amount) => (limit > 0 ? used / limit : +(limit === 0 && used > 0));

export function Meter({ amount, isNamed }: { amount: Amount; isNamed?: boolean }) {
  const { name, used, limit, shown = number } = amount;
  const part = share(amount);
  return (
    <div class={`meter${part >= 1 ? " bad" : part >= 0.85 ? " warn" : ""}`}>
      <div>
        {isNamed && <span>{name}</span>}
        <span class="figure">
          {shown(used)} <small>{limit < 0 ? "no limit" : `of ${shown(limit)}`}</small>
        </span>
      </div>
      <div class="bar">
        <i style={{ width: `${Math.min(part, 1) * 100}%` }} />
      </div>
    </div>
  );
}

/** The progress of a task, from 0 to 1. */
export const Progress = ({ label, share }: { label: string; share: number }) => (
  <div class="bar thick" role="progressbar" aria-label={label} aria-valuenow={Math.round(share * 100)}>
    <i style={{ width: `${Math.min(share, 1) * 100}%` }} />
  </div>
);

export const Badge = ({ tone, children }: { tone?: Tone; children: ComponentChildren }) => (
  <span class={`badge ${tone ?? ""}`}>{children}</span>
);

interface NameProps {
  kind: Kind;
  id: string | null | undefined;
  /** Without a link. */
  plain?: boolean;
  /** An unknown id is not shortened. */
  full?: boolean;
}

/** A resource's name, linked to its page, or its id prefix if it is not visible. */
export function Name({ kind, id, plain, full }: NameProps) {
  const [, draw] = useState("");
  useLayoutEffect(() => {
    if (!id) return;
    requestName(kind, id);
    return nameChanges.listen(() => draw(`${id} ${cachedName(kind, id)}`));
  }, [kind, id]);
  if (!id) return <>–</>;
  const [name, href] = [cachedName(kind, id), !plain && linkTo(kind, id)];
  if (!name) return <code title={id}>{full ? id : id.slice(0, 8)}</code>;
  return href ? (
    <a href={href}>
      <bdi>{name}</bdi>
    </a>
  ) : (
    <bdi>{name}</bdi>
  );
}
