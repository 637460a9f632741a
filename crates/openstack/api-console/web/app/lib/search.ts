// The search of all resources: one short list request per kind, with the user's rights.

import type { CellNode, Operation } from "./cell";
import { capital, matches } from "./format";
import { type ApiError, asApiError, cell, compute, get, pause, withQuery } from "./http";
import { type AnyResource, KINDS, type Kind, linkTo, ownerOf, titleOf } from "./kinds";
import { listResources } from "./lists";
import type { KeyPair } from "./openstack";
import { inParallel } from "./pool";
import { pagePath, routes } from "./sections";
import { isOperator } from "./session";

/** The hits of one kind that are shown. A kind without a list page shows more. */
const HITS_MAX = 5;
const UNLISTED_HITS_MAX = 20;
const DEBOUNCE_MS = 120;
/** A search waits this long for the requests of the previous one. */
const OVERLAP_MS = 1000;
const CACHE_MS = 5000;

/** The filter for a part of a name, an id or an address. All long lists have it. */
export const searchFor = (text = "") => ({ "mainstay:search": text.trim() });

export interface Hit {
  id: string;
  name: string;
  href: string | undefined;
  /** Addresses, or other facts that tell equal names apart. */
  detail?: string | undefined;
  status?: string | undefined;
  project?: string | undefined;
  /** The resource that it belongs to. */
  parent?: [Kind, string] | undefined;
}

export interface HitGroup {
  title: string;
  /** The text that was searched. */
  text: string;
  hits: Hit[];
  hasMore?: boolean;
  /** The page that lists all matches. */
  list?: string | undefined;
  error?: ApiError;
}

interface Source {
  title: string;
  section?: string;
  find: (text: string, limit: number) => Promise<Hit[]>;
}

interface Row extends AnyResource {
  id: string;
  status?: string;
  operating_status?: string;
  addresses?: Record<string, { addr: string }[]>;
  mac_address?: string;
  vip_address?: string;
  fixed_ip_address?: string | null;
  external_gateway_info?: { external_fixed_ips: { ip_address: string }[] } | null;
  network_id?: string;
  volume_id?: string;
  device_id?: string;
  device_owner?: string;
  port_details?: Row | null;
}

const DEVICES: [RegExp, Kind][] = [
  [/^compute:/, "server"],
  [/^network:router/, "router"],
  [/^Octavia$/, "load balancer"],
];

function parentOf(row: Row): Hit["parent"] {
  const { device_id = "", device_owner = "" } = row.port_details ?? row;
  const kind = DEVICES.find(([owner]) => owner.test(device_owner))?.[1];
  if (kind && device_id) return [kind, device_id.replace(/^lb-/, "")];
  return row.volume_id ? ["volume", row.volume_id] : row.network_id ? ["network", row.network_id] : undefined;
}

/** The resource's own page, or else its row in a list. */
function hrefOf(kind: Kind, { id, network_id }: Row): string | undefined {
  if (network_id) return linkTo("network", network_id);
  const list = linkTo(kind);
  if (!list) return kind === "flavor" ? withQuery("/servers/new", { flavor: id }) : undefined;
  return routes.get(KINDS[kind].section)?.[1] ? linkTo(kind, id) : withQuery(list, { q: id });
}

function hitOf(kind: Kind, row: Row): Hit {
  const fixed = row.fixed_ips ?? row.external_gateway_info?.external_fixed_ips ?? [];
  const addresses = [
    ...Object.values(row.addresses ?? {}).flatMap((all) => all.map((it) => it.addr)),
    ...fixed.map((it) => it.ip_address),
    ...[row.cidr, row.vip_address, row.fixed_ip_address, row.mac_address],
  ];
  return {
    id: row.id,
    name: titleOf(row),
    href: hrefOf(kind, row),
    detail: addresses.filter(Boolean).join(", "),
    status: row.status ?? row.operating_status,
    project: ownerOf(row),
    parent: parentOf(row),
  };
}

const ofKind = (kind: Kind): Source => ({
  title: capital(`${kind}s`),
  section: KINDS[kind].section,
  async find(text, limit) {
    const query = { ...searchFor(text), limit, is_public: kind === "flavor" && isOperator() && "none" };
    return (await listResources<Row>(kind, query)).map((row) => hitOf(kind, row));
  },
});

const recent = new Map<string, Promise<unknown>>();

/** A short list without a filter, which is requested once for several keystrokes. */
function getRecent<T>(path: string): Promise<T> {
  if (!recent.has(path)) {
    recent.set(path, get(path));
    setTimeout(() => recent.delete(path), CACHE_MS);
  }
  return recent.get(path) as Promise<T>;
}

/** Whether `text` is enough of the start of one of `ids`. */
function abbreviates(text: string, ...ids: string[]): boolean {
  const digits = (id: string) => id.toLowerCase().replace(/^req-|[-.…]/g, "");
  return digits(text).length >= 8 && ids.some((id) => digits(id).startsWith(digits(text)));
}

const KEY_PAIRS: Source = {
  title: "SSH keys",
  async find(text) {
    const { keypairs } = await get<{ keypairs: { keypair: KeyPair }[] }>(compute("os-keypairs"));
    return keypairs
      .filter(({ keypair }) => matches(text, keypair.name) || keypair.fingerprint === text)
      .map(({ keypair }) => ({
        id: keypair.name,
        name: keypair.name,
        href: "/project/keys",
        detail: keypair.fingerprint,
      }));
  },
};

const NODES: Source = {
  title: "Nodes",
  section: "nodes",
  async find(text) {
    const { nodes } = await getRecent<{ nodes: CellNode[] }>(cell("nodes"));
    return nodes
      .filter(({ name }) => matches(text, name))
      .map(({ name, zone, up }) => ({
        id: name,
        name,
        href: linkTo("node", name),
        detail: zone,
        status: up ? "up" : "down",
      }));
  },
};

const OPERATIONS: Source = {
  title: "Operations",
  section: "operations",
  async find(text) {
    const { works } = await getRecent<{ works: Operation[] }>(cell("operations"));
    return works
      .filter((it) => matches(text, it.kind) || abbreviates(text, it.id, it.subject, it.request_id))
      .map(({ id, kind, step }) => ({ id, name: kind, href: pagePath("operations", id), detail: step }));
  },
};

/** Requests have no list. The page of a request collects its trace from all processes. */
const REQUESTS: Source = {
  title: "Requests",
  async find(text) {
    const id = text.toLowerCase().match(/req-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/)?.[0];
    return id ? [{ id, name: id, href: pagePath("requests", id) }] : [];
  },
};

const SEARCHED_KINDS: Kind[] = [
  "server",
  "router",
  "load balancer",
  "floating IP",
  "volume",
  "snapshot",
  "backup",
  "image",
  "network",
  "subnet",
  "port",
  "security group",
  "flavor",
];

function sources(): Source[] {
  const operators = isOperator() ? [NODES, ofKind("project"), ofKind("user"), OPERATIONS, REQUESTS] : [];
  return [...SEARCHED_KINDS.map(ofKind), KEY_PAIRS, ...operators];
}

async function groupOf({ title, section, find }: Source, text: string): Promise<HitGroup> {
  const list = section && pagePath(section);
  const max = list ? HITS_MAX : UNLISTED_HITS_MAX;
  try {
    const hits = await find(text, max + 1);
    const hasMore = hits.length > max;
    return { title, text, hits: hits.slice(0, max), hasMore, list: list && withQuery(list, { q: text }) };
  } catch (failure) {
    const error = asApiError(failure);
    // An application credential may be limited to some APIs.
    return { title, text, hits: [], ...(error.status !== 403 && { error }) };
  }
}

let running: Promise<unknown> = Promise.resolve();

/**
 * Searches after a pause in typing. `onGroup` receives each group with its position, and `onEnd` follows the last.
 * Returns the function that cancels the search.
 */
export function search(text: string, onGroup: (at: number, group: HitGroup) => void, onEnd: () => void): () => void {
  let isCancelled = false;
  async function run(): Promise<void> {
    await Promise.race([running, pause(OVERLAP_MS)]);
    if (isCancelled) return;
    running = inParallel([...sources().entries()], async ([at, source]) => {
      const group = isCancelled ? undefined : await groupOf(source, text);
      if (group && !isCancelled) onGroup(at, group);
    });
    await running;
    if (!isCancelled) onEnd();
  }
  const timer = setTimeout(run, DEBOUNCE_MS);
  return () => {
    isCancelled = true;
    clearTimeout(timer);
  };
}
