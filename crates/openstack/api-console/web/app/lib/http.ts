// Requests to the cell, and what it says when it refuses.

import { Shared } from "./shared";

export const MARK = { "X-Mainstay-Console": "1" };
/** A request that got no answer is sent again after each of these pauses: another API process may take it. */
const PAUSES_MS = [100, 500, 1500, 3000];
const NO_ANSWER = [502, 503, 504];
const ANSWER_WITHIN_MS = 70_000;

/** Counts the answers which said that the login has ended. */
export const turnedAway = new Shared(0);

/** The ids of the last requests of this tab that may go on after their answer. */
export const accepted = new Shared(new Set<string | null>());
const ACCEPTED_MAX = 500;

function remember(request: string | null): void {
  accepted.value = new Set([...accepted.value, request].slice(-ACCEPTED_MAX));
}

export class Refusal extends Error {
  constructor(
    /** 0: there was no answer. */
    readonly status: number,
    message: string,
    readonly request = "",
    readonly headers = new Headers(),
  ) {
    super(message);
  }

  /** Whether the same request may succeed later. */
  get passes(): boolean {
    return this.status === 0 || this.status >= 500;
  }

  get advice(): string {
    if (this.status === 0) return "Check your connection.";
    if (/quota|limit exceeded|exceeds/i.test(this.message))
      return "Delete what you do not need, or ask an administrator for more.";
    if (/[.] [A-Z`]/.test(this.message)) return "";
    if (this.status >= 500)
      return `Try again. If it stays so, tell an operator${this.request && ` of ${this.request}`}.`;
    return ADVICE[this.status] ?? "";
  }
}

const ADVICE: Record<number, string> = {
  400: "Correct that, and try again.",
  403: "Ask an administrator for the role that this needs.",
  404: "It may have been deleted, or belong to another project.",
  409: "Wait for what is under way, or change what is in the way.",
};

export function asRefusal(error: unknown): Refusal {
  return error instanceof Refusal ? error : new Refusal(0, "The cell does not answer.");
}

/** Each family of APIs wraps its sentence in its own way. */
function sentence(text: string): string | undefined {
  try {
    const body = JSON.parse(text);
    return body.message ?? Object.values<{ message?: string }>(body)[0]?.message;
  } catch {
    const plain = text.replace(/<(title|h1)>.*?<\/\1>|<[^>]*>/gs, " ").replace(/\s+/g, " ");
    const entities: Record<string, string> = { lt: "<", gt: ">", amp: "&", quot: '"', "#39": "'", "#x27": "'" };
    return plain.replace(/&([#\w]+);/g, (whole, name) => entities[name] ?? whole).trim() || undefined;
  }
}

export async function refusalOf(response: Response): Promise<Refusal> {
  const message = sentence(await response.text()) ?? `The cell answers ${response.status}.`;
  return new Refusal(response.status, message, response.headers.get("x-openstack-request-id") ?? "", response.headers);
}

export const pause = (ms: number) => new Promise((done) => setTimeout(done, ms));

export async function send<T>(method: string, path: string, body?: unknown): Promise<T> {
  const isFile = body instanceof Blob;
  const headers = {
    ...MARK,
    Accept: "application/json",
    "Content-Type": isFile ? "application/octet-stream" : "application/json",
    "OpenStack-API-Version": path.includes("/api/volume/") ? "volume 3.60" : "compute 2.96",
    ...(method === "POST" && { "Idempotency-Key": crypto.randomUUID() }),
  };
  const payload = isFile || body === undefined ? body : JSON.stringify(body);
  for (let attempt = 0; ; attempt++) {
    const signal = isFile ? null : AbortSignal.timeout(ANSWER_WITHIN_MS);
    const response = await fetch(path, { method, headers, body: payload ?? null, signal }).catch(() => undefined);
    const again = isFile ? undefined : PAUSES_MS[attempt];
    if (again && (!response || NO_ANSWER.includes(response.status))) {
      await pause(again);
      continue;
    }
    if (!response) throw asRefusal(undefined);
    // The attempt before has done it.
    if (method === "DELETE" && attempt > 0 && response.status === 404) return undefined as T;
    if (response.status === 401 && path !== "/console/session") turnedAway.value++;
    if (!response.ok) throw await refusalOf(response);
    if (method !== "GET") remember(response.headers.get("x-openstack-request-id"));
    const text = await response.text();
    return (text ? JSON.parse(text) : undefined) as T;
  }
}

type Parameters = Record<string, string | number | boolean | null | undefined>;

/** `path`, with those of the parameters that say something. */
export function withQuery(path: string, parameters: Parameters = {}): string {
  const given = Object.entries(parameters).filter(([, value]) => value);
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return query ? `${path}?${query}` : path;
}

const below = (root: string) => (path: string, parameters?: Parameters) => withQuery(`${root}/${path}`, parameters);
export const compute = below("/console/api/compute/v2.1");
export const identity = below("/console/api/identity/v3");
export const image = below("/console/api/image/v2");
export const network = below("/console/api/network/v2.0");
export const volume = below("/console/api/volume/v3");
export const cell = below("/console/cell");

export const get = <T>(path: string) => send<T>("GET", path);
export const post = <T>(path: string, body?: unknown) => send<T>("POST", path, body);
export const remove = (path: string) => send<void>("DELETE", path);
