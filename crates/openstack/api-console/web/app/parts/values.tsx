// Single values: states, times, amounts, and names resolved from ids.

import { useEffect, useRef, useState } from "preact/hooks";
import { age, capital, micros, number } from "../lib/format";
import { compute, get, identity, image, network } from "../lib/http";
import { useFetch } from "../lib/load";
import type { NamedResource, Server } from "../lib/openstack";
import { Shared } from "../lib/shared";

export type Tone = "good" | "busy" | "idle" | "warn" | "bad";

const TONES: [Tone, RegExp][] = [
  ["good", /^(active|available|in-use|alive|up)$/i],
  ["bad", /error|killed|dead|unreachable/i],
  ["warn", /^(verify_resize|rescue|suspected|deactivated)$/i],
  ["idle", /^(shutoff|paused|suspended|shelved.*|down|left|deleted|queued)$/i],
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
  return (
    <time dateTime={date.toISOString()} title={date.toLocaleString()}>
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

export const share = ({ used, limit }: Amount) => (limit > 0 ? used / limit : 0);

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

const PATHS = {
  server: (id: string) => compute(`servers/${id}`),
  project: (id: string) => identity(`projects/${id}`),
  image: (id: string) => image(`images/${id}`),
  network: (id: string) => network(`networks/${id}`),
};
const CACHE_MS = 30_000;
const names = new Map<string, Promise<string | undefined>>();

function nameOf(kind: keyof typeof PATHS, id: string): Promise<string | undefined> {
  const path = PATHS[kind](id);
  const known = names.get(path);
  if (known) return known;
  const requested = get<NamedResource & Record<string, NamedResource>>(path).then(
    (it) => (kind === "image" ? it : it[kind])?.name,
    () => undefined,
  );
  names.set(path, requested);
  setTimeout(() => names.delete(path), CACHE_MS);
  return requested;
}

/** A resource's name, or its id prefix if it is unnamed or not visible. */
export function Name({ kind, id }: { kind: keyof typeof PATHS; id: string }) {
  const { value, isStale } = useFetch(id, [], () => nameOf(kind, id));
  if (isStale || !value) return <code title={id}>{id.slice(0, 8)}</code>;
  return kind === "server" || kind === "network" ? (
    <a href={`/${kind}s/${id}`}>
      <bdi>{value}</bdi>
    </a>
  ) : (
    <bdi>{value}</bdi>
  );
}
