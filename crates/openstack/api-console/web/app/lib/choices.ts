// Options of select fields: short, searchable lists.

import type { CellNode } from "./cell";
import { externalNetworks as listExternal } from "./connectivity";
import { gib, matches, size } from "./format";
import { cell, compute, get, network, type Parameters, volume } from "./http";
import { type Kind, ownerOf, titleOf } from "./kinds";
import { listResources, PAGE_ROWS, pageOf } from "./lists";
import type { Flavor, Image, KeyPair, NamedResource, Network, Volume } from "./openstack";
import { isOperator, me } from "./session";

export const CHOICES_MAX = PAGE_ROWS;

/** The values of a form, by field name. */
export type Values = Record<string, string | undefined>;

/** Returns up to one more than are shown, to detect truncation. */
export type Choices = (search: string, values: Values) => Promise<NamedResource[]>;

const limit = CHOICES_MAX + 1;
const matching = (all: NamedResource[], search: string) =>
  all.filter(({ name }) => matches(search, name)).slice(0, limit);
const named = ({ id, name }: NamedResource) => ({ id, name: name || id });

/** The resources of one kind that pass the API filters `query` and the test `where`. */
export const of =
  <T extends { id: string }>(
    kind: Kind,
    query: Parameters | ((values: Values) => Parameters) = {},
    { where, label = titleOf }: { where?: (row: T) => unknown; label?: (row: T) => string } = {},
  ): Choices =>
  async (q, values) => {
    const { rows } = await pageOf<T>(kind, { q, where, query: typeof query === "function" ? query(values) : query });
    return rows.map((row) => ({ id: row.id, name: label(row) }));
  };

export const servers = of("server");

export const flavors: Choices = async (search) => {
  const { flavors } = await get<{ flavors: Flavor[] }>(compute("flavors/detail", { sort_key: "memory_mb" }));
  const described = flavors.map((it) => ({ id: it.id, name: `${it.name} · ${size(it)}` }));
  return matching(described, search);
};

/** Uploaded images precede those of servers, of which a schedule can create many. The project's own come first. */
export const images: Choices = async (search) => {
  const list = (more: Parameters) =>
    listResources<Image>("image", { status: "active", "mainstay:search": search.trim(), limit, ...more });
  const all = (await Promise.all([list({}), list({ visibility: "public" })]))
    .flat()
    .filter((it) => !it.os_glance_damaged);
  const rank = (it: Image) =>
    it.instance_uuid ? 3 : ownerOf(it) === me().project?.id ? 0 : it.visibility === "public" ? 1 : 2;
  const unique = [...new Map(all.map((it) => [it.id, it])).values()].sort((one, other) => rank(one) - rank(other));
  const suffix = (it: Image) => (it.instance_uuid ? ` (${it.backup_type ? "backup" : "snapshot"})` : "");
  return unique.slice(0, limit).map((it) => ({ id: it.id, name: (it.name || it.id) + suffix(it) }));
};

export const isoImages = of("image", { status: "active", disk_format: "iso" });

export const networks: Choices = async (search) => {
  const listed = await get<{ networks: Network[] }>(network("networks", { limit: 1000 }));
  const sharedFirst = listed.networks
    .filter((it) => !it["router:external"] && (it.shared || it.project_id === me().project?.id))
    .sort((one, other) => +other.shared - +one.shared || one.name.localeCompare(other.name));
  return matching(sharedFirst.map(named), search);
};
export const externalNetworks: Choices = async (search) => matching((await listExternal()).map(named), search);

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
  const all = (await get<{ nodes: CellNode[] }>(cell("nodes"))).nodes
    .filter((it) => it.endpoint)
    .map(({ name }) => ({ id: name, name }));
  return matching(all, search);
};
