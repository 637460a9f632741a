// A project's topology, from a bounded number of bounded requests.

import { ignoreNotFound, type Parameters } from "../../lib/http";
import { getResource, type Kind } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import type { NamedResource, Network, Port, Router, Server, Subnet } from "../../lib/openstack";
import { inParallel } from "../../lib/pool";
import { deviceOf, interfacesOf, ROWS_MAX } from "./common";

const NETWORKS_MAX = 24;
const ROUTERS_MAX = 12;
const EXTERNAL_MAX = 4;
/** The servers and load balancers that are drawn in one network. */
const MEMBERS_MAX = 12;
/** The newest servers are listed. Of older ones, a few are read for the networks that would look empty. */
const SERVERS_LISTED = 100;
const SERVERS_READ = 12;
const PORT_REQUESTS = 3;

export interface Balancer extends NamedResource {
  vip_address: string;
  vip_network_id: string;
  provisioning_status: string;
  operating_status: string;
}

export interface Segment extends Network {
  cidrs: string[];
  routers: string[];
  balancers: Balancer[];
  members: { server: Server; address: string | undefined }[];
  /** The number of its servers, or a lower bound if `isPartial`. */
  servers: number;
  isPartial: boolean;
  /** The number of its servers and load balancers that are not drawn. */
  hidden: number;
}

export interface Topology {
  networks: Segment[];
  routers: Router[];
  /** Some networks or routers are omitted. */
  isTruncated: boolean;
}

const byName = (one: NamedResource, other: NamedResource) =>
  one.name.localeCompare(other.name, "en", { numeric: true }) || one.id.localeCompare(other.id);
const unique = <T>(all: T[]) => [...new Set(all)];

/** The ports of each network. If one request cannot hold them all, the next one omits the crowded networks. */
async function portsByNetwork(first: Port[], networks: string[], read: (networks: string[]) => Promise<Port[]>) {
  const found = new Map<string, { ports: Port[]; isPartial: boolean }>();
  let [all, open] = [first, networks];
  for (let request = 1; ; request++) {
    const isPartial = all.length === ROWS_MAX;
    for (const id of open) found.set(id, { ports: all.filter((it) => it.network_id === id), isPartial });
    open = open.filter((id) => isPartial && (found.get(id)?.ports.length ?? 0) < ROWS_MAX / NETWORKS_MAX);
    if (!open.length || request === PORT_REQUESTS) return found;
    all = await read(open);
  }
}

export async function loadTopology(project_id: string | undefined): Promise<Topology> {
  const list = <T>(kind: Kind, limit: number, query: Parameters) =>
    Object.values(query).some((it) => Array.isArray(it) && !it.length)
      ? []
      : listResources<T>(kind, { limit, ...query });
  const sorted = { project_id, sort_key: "name", sort_dir: "asc" };
  const readPorts = async (network_id?: string[]) =>
    list<Port>("port", ROWS_MAX, {
      project_id,
      network_id,
      fields: ["network_id", "device_id", "device_owner", "fixed_ips"],
    });
  const [own, external, allRouters, listed, balancers, firstPorts] = await Promise.all([
    list<Network>("network", NETWORKS_MAX + 1, sorted),
    list<Network>("network", EXTERNAL_MAX, { "router:external": true }),
    list<Router>("router", ROUTERS_MAX + 1, sorted),
    list<Server>("server", SERVERS_LISTED, { project_id }),
    list<Balancer>("load balancer", SERVERS_LISTED, { project_id }),
    readPorts(),
  ]);
  const routers = allRouters.slice(0, ROUTERS_MAX).sort(byName);
  const gateways = routers.flatMap((it) => it.external_gateway_info?.network_id ?? []);
  // Shared networks appear only if the project uses them.
  const inner = unique([...own.map((it) => it.id), ...firstPorts.map((it) => it.network_id).sort()]);
  const ids = unique([...gateways, ...external.map((it) => it.id), ...inner.slice(0, NETWORKS_MAX)]);
  const known = [...own, ...external];
  const [others, subnets, interfaces, ports] = await Promise.all([
    list<Network>("network", ROWS_MAX, { id: ids.filter((id) => !known.some((it) => it.id === id)) }),
    list<Subnet>("subnet", ROWS_MAX, { network_id: ids, fields: ["network_id", "cidr"] }),
    routers.length ? interfacesOf({ device_id: routers.map((it) => it.id) }) : [],
    portsByNetwork(firstPorts, ids, readPorts),
  ]);
  const addresses = (id: string) =>
    new Map(
      ports
        .get(id)
        ?.ports.filter((it) => deviceOf(it)?.[0] === "server")
        .map((it) => [it.device_id, it.fixed_ips[0]?.ip_address]),
    );
  const servers = new Map(listed.map((it) => [it.id, it]));
  const missing = ids.flatMap((id) => {
    const all = [...addresses(id).keys()];
    return all.filter((it) => !servers.has(it)).slice(0, Math.max(0, 3 - all.filter((it) => servers.has(it)).length));
  });
  let failure: unknown;
  await inParallel(unique(missing).slice(0, SERVERS_READ), (id) =>
    getResource<Server>("server", id)
      .then((it) => servers.set(id, it), ignoreNotFound)
      .catch((error) => (failure = error)),
  );
  if (failure) throw failure;

  const networks = ids.flatMap((id) => [...known, ...others].find((it) => it.id === id) ?? []).sort(byName);
  return {
    routers,
    isTruncated: inner.length > NETWORKS_MAX || allRouters.length > ROUTERS_MAX,
    networks: networks.map((network) => {
      const here = addresses(network.id);
      const all = balancers.filter((it) => it.vip_network_id === network.id).sort(byName);
      const drawn = all.slice(0, MEMBERS_MAX / 2);
      const members = [...servers.values()]
        .filter((it) => here.has(it.id))
        .sort(byName)
        .slice(0, MEMBERS_MAX - drawn.length);
      return {
        ...network,
        cidrs: subnets
          .filter((it) => it.network_id === network.id)
          .map((it) => it.cidr)
          .sort(),
        routers: unique(interfaces.filter((it) => it.network_id === network.id).map((it) => it.device_id)),
        balancers: drawn,
        members: members.map((server) => ({ server, address: here.get(server.id) })),
        servers: here.size,
        isPartial: Boolean(ports.get(network.id)?.isPartial),
        hidden: here.size + all.length - members.length - drawn.length,
      };
    }),
  };
}
