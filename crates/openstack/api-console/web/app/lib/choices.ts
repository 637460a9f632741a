// Options of select fields: short, searchable lists.

import type { CellNode } from "./cell";
import { escapeRegExp, gib, size } from "./format";
import { cell, compute, get, image, network, volume } from "./http";
import type { Flavor, Image, KeyPair, NamedResource, Network, Volume } from "./openstack";
import { isOperator, me } from "./session";

export const CHOICES_MAX = 50;

/** Returns up to one more than are shown, to detect truncation. */
export type Choices = (search: string) => Promise<NamedResource[]>;

const limit = CHOICES_MAX + 1;
const matching = (all: NamedResource[], search: string) =>
  all.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase())).slice(0, limit);
const named = ({ id, name }: NamedResource) => ({ id, name: name || id });

/** The compute API's filter for a search text: a name or an address. */
export function serverSearch(typed: string): Record<string, string> {
  const text = typed.trim();
  if (/^\d+\.\d+\.[\d.]*$/.test(text)) return { ip: `^${escapeRegExp(text)}` };
  return /^[\da-f]{4}:[\da-f]*:[\da-f:]*$/i.test(text) ? { ip6: `^${text}` } : { name: escapeRegExp(text) };
}

export const servers: Choices = async (search) => {
  const path = compute("servers", { limit, all_tenants: isOperator(), ...serverSearch(search) });
  return (await get<{ servers: NamedResource[] }>(path)).servers;
};

export const flavors: Choices = async (search) => {
  const { flavors } = await get<{ flavors: Flavor[] }>(compute("flavors/detail", { sort_key: "memory_mb" }));
  const described = flavors.map((it) => ({ id: it.id, name: `${it.name} · ${size(it)}` }));
  return matching(described, search);
};

export const images: Choices = async (search) => {
  const { images } = await get<{ images: Image[] }>(
    image("images", { status: "active", limit: search ? 1000 : limit }),
  );
  return matching(images.map(named), search);
};

const networksThat =
  (fits: (it: Network) => boolean, parameters = {}): Choices =>
  async (search) => {
    const { networks } = await get<{ networks: Network[] }>(network("networks", { limit: 1000, ...parameters }));
    const sharedFirst = networks
      .filter(fits)
      .sort((one, other) => +other.shared - +one.shared || one.name.localeCompare(other.name));
    return matching(sharedFirst.map(named), search);
  };
export const networks = networksThat(
  (it) => !it["router:external"] && (it.shared || it.project_id === me().project?.id),
);
export const externalNetworks = networksThat(() => true, { "router:external": true });

export const securityGroups: Choices = async (search) => {
  const path = network("security-groups", { project_id: me().project?.id, limit: 1000 });
  return matching((await get<{ security_groups: NamedResource[] }>(path)).security_groups.map(named), search);
};

export const keys: Choices = async (search) => {
  const { keypairs } = await get<{ keypairs: { keypair: KeyPair }[] }>(compute("os-keypairs"));
  const all = keypairs.map(({ keypair: { name } }) => ({ id: name, name }));
  return matching(all, search);
};

export const freeVolumesOf =
  (project: string): Choices =>
  async (search) => {
    const scope = isOperator() && { all_tenants: true, project_id: project };
    const path = volume("volumes/detail", { status: "available", "name~": search, limit, ...scope });
    return (await get<{ volumes: Volume[] }>(path)).volumes.map((it) => ({
      id: it.id,
      name: `${it.name || it.id} · ${gib(it.size)}`,
    }));
  };

export const nodes: Choices = async (search) => {
  const all = (await get<{ nodes: CellNode[] }>(cell("nodes"))).nodes.map(({ name }) => ({ id: name, name }));
  return matching(all, search);
};

export const among =
  (names: Record<string, string>): Choices =>
  async () =>
    Object.entries(names).map(([id, name]) => ({ id, name }));
