// The kinds of resources: their APIs, pages and change topics, and the requests for one resource.

import { balancer, cell, compute, get, identity, image, network, post, send, volume } from "./http";
import { pagePath } from "./sections";

interface KindOptions {
  /** The section of its pages [default: the collection]. */
  section?: string;
  /** The default sort key, with `-` for descending [default: `name`]. Empty: the API's own order. */
  sort?: string;
  /** The change topics [default: the kind's name]. */
  topics?: string[];
  /** Its name in `openstack` commands [default: the kind's name]. */
  noun?: string;
}

const define = (api: typeof compute, collection: string, options: KindOptions = {}) => {
  const many = collection.replace("-", "_");
  return { api, collection, many, one: many.slice(0, -1), section: collection, sort: "name", ...options };
};
const NEWEST = "-created_at";
const BALANCER_TOPICS = ["load balancer", "member list of a pool", "health of a load balancer"];

export const KINDS = {
  server: define(compute, "servers", { sort: NEWEST, topics: ["server", "floating IP"] }),
  flavor: define(compute, "flavors", { sort: "memory_mb" }),
  image: define(image, "images", { sort: NEWEST }),
  volume: define(volume, "volumes", { sort: NEWEST, topics: ["volume", "attachment of a volume", "server"] }),
  snapshot: define(volume, "snapshots", { sort: NEWEST, topics: ["volume"], noun: "volume snapshot" }),
  backup: define(volume, "backups", { sort: NEWEST, topics: ["volume"], noun: "volume backup" }),
  network: define(network, "networks", { topics: ["network", "subnet"] }),
  subnet: define(network, "subnets"),
  port: define(network, "ports", { sort: "", topics: ["port", "server", "router"] }),
  router: define(network, "routers"),
  "floating IP": define(network, "floatingips", { section: "floating-ips", sort: "floating_ip_address" }),
  "security group": define(network, "security-groups"),
  "load balancer": define(balancer, "loadbalancers", {
    section: "load-balancers",
    topics: BALANCER_TOPICS,
    noun: "loadbalancer",
  }),
  listener: define(balancer, "listeners", { topics: BALANCER_TOPICS, noun: "loadbalancer listener" }),
  // The section `pools` has the storage pools.
  pool: define(balancer, "pools", { section: "-", topics: BALANCER_TOPICS, noun: "loadbalancer pool" }),
  project: define(identity, "projects"),
  user: define(identity, "users"),
  group: define(identity, "groups"),
  role: define(identity, "roles"),
  domain: define(identity, "domains"),
  /** Only for links and page frames: a node's id is its name, and no OpenStack API serves it. */
  node: define(cell, "nodes"),
};
export type Kind = keyof typeof KINDS;

export const topicsOf = (kind: Kind) => KINDS[kind].topics ?? [kind];
export const nounOf = (kind: Kind) => KINDS[kind].noun ?? kind.toLowerCase();
/** Whether its deletions enter the recycle bin. */
export const isRetained = (kind: Kind) =>
  kind === "server" || [image, network, volume, balancer].includes(KINDS[kind].api);
/** The resource's page, if it has one that the user may open. */
export const linkTo = (kind: Kind, id = "") => pagePath(KINDS[kind].section, id);
export const apiPath = (kind: Kind, id: string) =>
  KINDS[kind].api(`${KINDS[kind].collection}/${encodeURIComponent(id)}`);

/** The attributes that identify a resource of any kind. */
export interface AnyResource {
  id?: string;
  name?: string | null;
  floating_ip_address?: string;
  cidr?: string;
  fixed_ips?: { ip_address: string }[];
}

/** The name, or else the address, or else the start of the id. */
export function titleOf(row: unknown): string {
  const { name, floating_ip_address, cidr, fixed_ips, id } = row as AnyResource;
  return name || floating_ip_address || cidr || fixed_ips?.[0]?.ip_address || `${id ?? ""}`.slice(0, 8);
}

/** The id of the resource's project. Each API has its own attribute for it. */
export const ownerOf = (row: unknown): string | undefined =>
  Object.entries(row as object).find(([key]) => /(^|:)(project|tenant)_id$|^owner$/.test(key))?.[1];

/** The image API has no envelope. */
const wrap = (kind: Kind, attributes: object) => (kind === "image" ? attributes : { [KINDS[kind].one]: attributes });
const unwrap = <T>(kind: Kind, body: unknown) =>
  (kind === "image" ? body : (body as Record<string, unknown> | undefined)?.[KINDS[kind].one]) as T;

export const getResource = async <T>(kind: Kind, id: string) => unwrap<T>(kind, await get(apiPath(kind, id)));

export const createResource = async <T = { id: string }>(kind: Kind, attributes: object) =>
  unwrap<T>(kind, await post(KINDS[kind].api(KINDS[kind].collection), wrap(kind, attributes)));

export function updateResource(kind: Kind, id: string, attributes: object): Promise<unknown> {
  const patch = Object.entries(attributes).map(([name, value]) => ({ op: "add", path: `/${name}`, value }));
  const method = [identity, image].includes(KINDS[kind].api) ? "PATCH" : "PUT";
  return send(method, apiPath(kind, id), kind === "image" ? patch : wrap(kind, attributes));
}
