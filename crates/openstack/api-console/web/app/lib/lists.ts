// One page of any OpenStack list, sorted and filtered by its API.

import { compute, get, type Parameters, volume } from "./http";
import { type AnyResource, KINDS, type Kind } from "./kinds";
import { rememberNames } from "./names";
import { isOperator } from "./session";

export const PAGE_ROWS = 50;
/** A filter that an API lacks is applied here, to this many requests of this many rows. */
const SCAN_REQUESTS = 5;
const SCAN_ROWS = 1000;

export interface ListView<T> {
  /** A part of a name or an address, or an id. */
  q?: string | undefined;
  /** A sort key of the API, with `-` for descending. */
  sort?: string | undefined;
  /** The id of the last row of the previous page. */
  after?: string | undefined;
  /** API filters. */
  query?: Parameters | undefined;
  /** A filter that the API lacks. */
  where?: ((row: T) => unknown) | undefined;
}

export interface RowPage<T> {
  /** More than `PAGE_ROWS` if there is a next page. */
  rows: T[];
  /** Where a scan has stopped before the end of the list. */
  resume?: string | undefined;
}

/** The query parameters for one page. */
export const pageAfter = (marker: string | undefined) => ({ limit: PAGE_ROWS + 1, marker });

/** Whether lists of this kind need `all_tenants` to include other projects. */
export const needsAllTenants = (kind: Kind) => isOperator() && (kind === "server" || KINDS[kind].api === volume);

/** One list request. The caller sets `limit`. */
export async function listResources<T>(kind: Kind, parameters: Parameters): Promise<T[]> {
  const { api, collection, many } = KINDS[kind];
  const path = api === compute || api === volume ? `${collection}/detail` : collection;
  const rows = (await get<Record<string, T[]>>(api(path, { all_tenants: needsAllTenants(kind), ...parameters })))[many];
  rememberNames(kind, rows ?? []);
  return rows ?? [];
}

export async function pageOf<T>(kind: Kind, view: ListView<T>): Promise<RowPage<T>> {
  const { sort = KINDS[kind].sort, where } = view;
  const order = sort && { sort_key: sort.replace(/^-/, ""), sort_dir: sort.startsWith("-") ? "desc" : "asc" };
  const filter = ["role", "group", "domain"].includes(kind) ? "name__icontains" : "mainstay:search";
  const parameters = { ...view.query, [filter]: view.q?.trim(), ...order };
  if (!where) return { rows: await listResources(kind, { ...parameters, ...pageAfter(view.after) }) };
  const rows: T[] = [];
  let marker = view.after;
  for (let request = 0; request < SCAN_REQUESTS; request++) {
    const some = await listResources<T & AnyResource>(kind, { ...parameters, limit: SCAN_ROWS, marker });
    rows.push(...some.filter(where));
    if (some.length < SCAN_ROWS || rows.length > PAGE_ROWS) return { rows: rows.slice(0, PAGE_ROWS + 1) };
    marker = some.at(-1)?.id;
  }
  return { rows, resume: marker };
}
