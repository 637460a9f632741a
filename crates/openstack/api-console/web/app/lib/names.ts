// The names of resources by id: a cache that lists fill, and lookups with the user's rights for the rest.

import { get, image, network } from "./http";
import { type AnyResource, getResource, KINDS, type Kind, titleOf } from "./kinds";
import { inParallel } from "./pool";
import { session } from "./session";
import { Shared } from "./shared";

const FRESH_MS = 60_000;
const NAMES_MAX = 20_000;
const BATCH_MAX = 50;

/** An old entry is still shown, so that a deleted resource has a name. Failed lookups are cached too. */
const cache = new Map<string, { name: string | undefined; at: number }>();
let missing = new Map<Kind, string[]>();

/** Counts changes of the cache. */
export const nameChanges = new Shared(0);

export const cachedName = (kind: Kind, id: string) => (kind === "node" ? id : cache.get(`${kind} ${id}`)?.name);

function store(kind: Kind, id: string | undefined, name: string | undefined): void {
  if (cache.size >= NAMES_MAX) for (const key of [...cache.keys()].slice(0, NAMES_MAX / 2)) cache.delete(key);
  cache.delete(`${kind} ${id}`);
  cache.set(`${kind} ${id}`, { name, at: Date.now() });
}

export function rememberNames(kind: Kind, rows: unknown[]): void {
  // A request with `fields` may omit the name.
  for (const row of rows as AnyResource[])
    if ("name" in row || row.floating_ip_address) store(kind, row.id, titleOf(row));
  nameChanges.value++;
}

/** The requests for these ids: one per batch if the API filters by several ids. */
function lookups(kind: Kind, ids: string[]): (() => Promise<void>)[] {
  const { api, collection, many } = KINDS[kind];
  if (ids.length < 2 || (api !== network && api !== image))
    return ids.map((id) => async () => rememberNames(kind, [await getResource(kind, id)]));
  const id = ids.slice(0, BATCH_MAX);
  const path = api(collection, {
    limit: BATCH_MAX,
    ...(api === image ? { id: `in:${id}`, visibility: "all" } : { id }),
  });
  const batch = async () => rememberNames(kind, (await get<Record<string, unknown[]>>(path))[many] ?? []);
  return [batch, ...lookups(kind, ids.slice(BATCH_MAX))];
}

function lookUpMissing(): void {
  const all = [...missing].flatMap(([kind, ids]) => lookups(kind, ids));
  missing = new Map();
  void inParallel(all, (lookup) => lookup().catch(() => {}));
}

/** Looks the name up, together with the others that the same rendering needs, unless it is fresh. */
export function requestName(kind: Kind, id: string): void {
  const known = cache.get(`${kind} ${id}`);
  if (!id || kind === "node" || (known && known.at > Date.now() - FRESH_MS)) return;
  store(kind, id, known?.name);
  if (!missing.size) setTimeout(lookUpMissing);
  missing.set(kind, [...(missing.get(kind) ?? []), id]);
}

session.listen(() => {
  cache.clear();
  const project = session.value?.project;
  if (session.value) store("user", session.value.user.id, session.value.user.name);
  if (project) store("project", project.id, project.name);
});
