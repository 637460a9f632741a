// Single values: states, times, amounts, and names of things of which only the id is at hand.

import { useEffect, useRef, useState } from "preact/hooks";
import { compute, get, identity, image, network } from "../lib/http";
import { useAnswer } from "../lib/load";
import type { Named, Server } from "../lib/openstack";
import { Shared } from "../lib/shared";
import { age, capital, micros, number } from "../lib/words";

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

/** A state in a word and a colour. It lights up when it changes. */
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

export function ServerState({ server }: { server: Server }) {
  const task = server.status === "BUILD" ? null : server["OS-EXT-STS:task_state"];
  return <State state={task ?? server.status} tone={task ? "busy" : undefined} />;
}

const seconds = new Shared(0);
setInterval(() => document.hidden || seconds.value++, 1000);

/** How long ago something was; `bare`: without that word. */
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
  /** Below 0: none. */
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
const KEPT_MS = 30_000;
const names = new Map<string, Promise<string | undefined>>();

function nameOf(kind: keyof typeof PATHS, id: string): Promise<string | undefined> {
  const path = PATHS[kind](id);
  const known = names.get(path);
  if (known) return known;
  const asked = get<Named & Record<string, Named>>(path).then(
    (it) => (kind === "image" ? it : it[kind])?.name,
    () => undefined,
  );
  names.set(path, asked);
  setTimeout(() => names.delete(path), KEPT_MS);
  return asked;
}

/** The name of a thing, or the beginning of its id if it has none or is not to be seen. */
export function Name({ kind, id }: { kind: keyof typeof PATHS; id: string }) {
  const { value, isBehind } = useAnswer(id, [], () => nameOf(kind, id));
  if (isBehind || !value) return <code title={id}>{id.slice(0, 8)}</code>;
  return kind === "server" || kind === "network" ? (
    <a href={`/${kind}s/${id}`}>
      <bdi>{value}</bdi>
    </a>
  ) : (
    <bdi>{value}</bdi>
  );
}
