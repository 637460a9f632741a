// What can be chosen in forms: each list is searched, and short.

import type { CellNode } from "./cell";
import { cell, compute, get, image, network, volume } from "./http";
import type { Flavor, Image, KeyPair, Named, Network, Volume } from "./openstack";
import { isOperator, me } from "./session";
import { gib, literally, size } from "./words";

export const CHOICES_MAX = 50;

/** Up to one more than are shown, so that it is known whether there are more. */
export type Choices = (search: string) => Promise<Named[]>;

const limit = CHOICES_MAX + 1;
const matching = (all: Named[], search: string) =>
  all.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase())).slice(0, limit);
const named = ({ id, name }: Named) => ({ id, name: name || id });

/** What makes the compute API find servers by a text: their name or an address. */
export function serverSearch(typed: string): Record<string, string> {
  const text = typed.trim();
  if (/^\d+\.\d+\.[\d.]*$/.test(text)) return { ip: `^${literally(text)}` };
  return /^[\da-f]{4}:[\da-f]*:[\da-f:]*$/i.test(text) ? { ip6: `^${text}` } : { name: literally(text) };
}

export const servers: Choices = async (search) => {
  const path = compute("servers", { limit, all_tenants: isOperator(), ...serverSearch(search) });
  return (await get<{ servers: Named[] }>(path)).servers;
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
  return matching((await get<{ security_groups: Named[] }>(path)).security_groups.map(named), search);
};

export const keys: Choices = async (search) => {
  const { keypairs } = await get<{ keypairs: { keypair: KeyPair }[] }>(compute("os-keypairs"));
  const all = keypairs.map(({ keypair: { name } }) => ({ id: name, name }));
  return matching(all, search);
};

export const freeVolumesOf =
  (project: string): Choices =>
  async (search) => {
    const whose = isOperator() && { all_tenants: true, project_id: project };
    const path = volume("volumes/detail", { status: "available", "name~": search, limit, ...whose });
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
