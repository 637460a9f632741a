// HTTP requests to the cell, and their errors.

import { Shared } from "./shared";

export const CSRF_HEADER = { "X-Mainstay-Console": "1" };
/** Delays between retries of a request without a response: another API process may serve it. */
const RETRY_DELAYS_MS = [100, 500, 1500, 3000];
const RETRY_STATUSES = [502, 503, 504];
const TIMEOUT_MS = 70_000;
const POLL_MS_MAX = 1000;
/** The microversions of the APIs other than compute. */
const VERSIONS: Record<string, string> = { volume: "volume 3.60", "key-manager": "key-manager 1.1" };

/** Counts 401 responses, which mean that the session has expired. */
export const unauthorized = new Shared(0);

/** This tab's recent requests that may still be running, by request id. */
export const accepted = new Shared(new Map<string | null, { path: string; at: number }>());
const ACCEPTED_MAX = 500;

function remember(request: string | null, path: string): void {
  accepted.value = new Map([...accepted.value].slice(-ACCEPTED_MAX)).set(request, { path, at: Date.now() });
}

export class ApiError extends Error {
  /** The id of the affected resource, if it is known. */
  resource: string | undefined;
  /** The project of that resource. */
  project: string | undefined;

  constructor(
    /** 0 if there was no response. */
    readonly status: number,
    message: string,
    readonly request = "",
    readonly headers = new Headers(),
  ) {
    super(message);
  }

  /** Whether a retry may succeed. */
  get isRetryable(): boolean {
    return this.status === 0 || this.status >= 500;
  }

  /** The next step, for the few errors whose status implies one. Other messages speak for themselves. */
  get advice(): string {
    if (this.status === 0) return "Check your connection.";
    if (/[.] [A-Z`]/.test(this.message)) return "";
    if (this.status >= 500)
      return `Try again. If the error persists, contact an operator${this.request && ` about ${this.request}`}.`;
    const lacksRole = this.status === 403 && /policy|not authorized/i.test(this.message);
    return lacksRole ? "Ask an administrator for the required role." : "";
  }
}

export function asApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(0, "The cell is not responding.");
}

/** Each API wraps its error message differently. */
function errorMessage(text: string): string | undefined {
  try {
    const body = JSON.parse(text);
    return (
      body.message ?? body.faultstring ?? body.description ?? Object.values<{ message?: string }>(body)[0]?.message
    );
  } catch {
    const plain = text.replace(/<(title|h1)>.*?<\/\1>|<[^>]*>/gs, " ").replace(/\s+/g, " ");
    const entities: Record<string, string> = { lt: "<", gt: ">", amp: "&", quot: '"', "#39": "'", "#x27": "'" };
    return plain.replace(/&([#\w]+);/g, (whole, name) => entities[name] ?? whole).trim() || undefined;
  }
}

export async function errorOf(response: Response): Promise<ApiError> {
  const message = errorMessage(await response.text()) ?? `The cell responded with ${response.status}.`;
  return new ApiError(response.status, message, response.headers.get("x-openstack-request-id") ?? "", response.headers);
}

export const pause = (ms: number) => new Promise((done) => setTimeout(done, ms));

/** Repeats `probe` until it has a result. */
export async function pollUntil<T>(probe: () => Promise<T | false | undefined>): Promise<T> {
  for (let delay = 100; ; delay = Math.min(2 * delay, POLL_MS_MAX)) {
    const result = await probe();
    if (result) return result;
    await pause(delay);
  }
}

export async function send<T>(method: string, path: string, body?: unknown): Promise<T> {
  const isFile = body instanceof Blob;
  const isImagePatch = method === "PATCH" && path.includes("/api/image/");
  const headers = {
    ...CSRF_HEADER,
    Accept: "application/json",
    "Content-Type": `application/${isFile ? "octet-stream" : isImagePatch ? "openstack-images-v2.1-json-patch" : "json"}`,
    "OpenStack-API-Version": VERSIONS[path.split("/")[3] ?? ""] ?? "compute 2.96",
    ...(method === "POST" && { "Idempotency-Key": crypto.randomUUID() }),
  };
  const payload = isFile || body === undefined ? body : JSON.stringify(body);
  for (let attempt = 0; ; attempt++) {
    const signal = isFile ? null : AbortSignal.timeout(TIMEOUT_MS);
    const response = await fetch(path, { method, headers, body: payload ?? null, signal }).catch(() => undefined);
    const again = isFile ? undefined : RETRY_DELAYS_MS[attempt];
    if (again && (!response || RETRY_STATUSES.includes(response.status))) {
      await pause(again);
      continue;
    }
    if (!response) throw asApiError(undefined);
    // The previous attempt succeeded.
    if (method === "DELETE" && attempt > 0 && response.status === 404) return undefined as T;
    if (response.status === 401 && path !== "/console/session") unauthorized.value++;
    if (!response.ok) throw await errorOf(response);
    if (method !== "GET") remember(response.headers.get("x-openstack-request-id"), path);
    const text = await response.text();
    return (text ? JSON.parse(text) : undefined) as T;
  }
}

export type Parameters = Record<string, string | string[] | number | boolean | null | undefined>;

/** `path` with the non-empty parameters. An array repeats its parameter. */
export function withQuery(path: string, parameters: Parameters = {}): string {
  const given = Object.entries(parameters).filter(([, value]) => value);
  const query = new URLSearchParams(
    given.flatMap(([name, value]) => [value].flat().map((it) => [name, `${it}`])),
  ).toString();
  return query ? `${path}?${query}` : path;
}

const below = (root: string) => (path: string, parameters?: Parameters) => withQuery(`${root}/${path}`, parameters);
export const compute = below("/console/api/compute/v2.1");
export const identity = below("/console/api/identity/v3");
export const image = below("/console/api/image/v2");
export const network = below("/console/api/network/v2.0");
export const volume = below("/console/api/volume/v3");
export const balancer = below("/console/api/load-balancer/v2/lbaas");
export const keyManager = below("/console/api/key-manager/v1");
export const recycleBin = below("/console/api/recycle-bin/v1");
/** The path for the URL of a secret or container. */
export const pathOfReference = (url: string) => keyManager(url.split("/").slice(-2).join("/"));
export const cell = below("/console/cell");

export const get = <T>(path: string) => send<T>("GET", path);
export const post = <T>(path: string, body?: unknown) => send<T>("POST", path, body);
export const put = <T>(path: string, body?: unknown) => send<T>("PUT", path, body);
export const remove = (path: string) => send<void>("DELETE", path);

/** For `catch`: turns a 404 into `undefined`. */
export function ignoreNotFound(error: unknown): undefined {
  if (asApiError(error).status !== 404) throw error;
}
