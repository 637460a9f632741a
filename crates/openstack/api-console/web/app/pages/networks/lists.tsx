// Networks, routers and floating IPs.

import { option, quoted } from "../../lib/format";
import { network, post, remove } from "../../lib/http";
import { listResources } from "../../lib/lists";
import type { FloatingIp, Network, Router, Subnet } from "../../lib/openstack";
import { isOperator, me } from "../../lib/session";
import { nameColumn, projectColumn, relatedColumn, STATUS } from "../../parts/columns";
import type { Job } from "../../parts/jobs";
import { List } from "../../parts/list";
import { deletion } from "../../parts/standard-jobs";
import { Name } from "../../parts/values";

async function createNetwork(name: string, cidr: string): Promise<void> {
  const created = await post<{ network: Network }>(network("networks"), { network: { name } });
  const subnet = { name, cidr, network_id: created.network.id, ip_version: cidr.includes(":") ? 6 : 4 };
  await post(network("subnets"), { subnet }).catch(async (error) => {
    await remove(network(`networks/${created.network.id}`));
    throw error;
  });
}

const create: Job = {
  label: "New network",
  fields: [
    { name: "name", label: "Name" },
    { name: "cidr", label: "Subnet CIDR", initial: "10.0.0.0/24" },
  ],
  command: ({ name, cidr }) => {
    const word = quoted(name || "NAME");
    return `openstack network create -- ${word} && openstack subnet create --network=${word}${option("subnet-range", cidr)} -- ${word}`;
  },
  run: ({ name = "", cidr = "" }) => createNetwork(name.trim(), cidr.trim()),
  done: "The network is created.",
};

type NetworkRow = Network & { ranges?: string[] };

async function withRanges(networks: NetworkRow[]): Promise<NetworkRow[]> {
  const subnets = await listResources<Subnet>("subnet", { network_id: networks.map(({ id }) => id), limit: 1000 });
  const rangesOf = (id: string) => subnets.filter((it) => it.network_id === id).map(({ cidr }) => cidr);
  return networks.map((it) => ({ ...it, ranges: rangesOf(it.id).sort() }));
}

export const NetworkList = () => (
  <List<NetworkRow>
    kind="network"
    title="Networks"
    scope=""
    extend={withRanges}
    create={create}
    empty="There are no networks yet."
    columns={[
      nameColumn("network"),
      {
        name: "Subnets",
        cell: ({ ranges }) =>
          ranges?.slice(0, 3).map((range) => (
            <code key={range} class="line">
              {range}
            </code>
          )),
      },
      {
        name: "Type",
        kind: "wide",
        cell: (it) => (it["router:external"] ? "External" : it.shared ? "Shared" : "Private"),
      },
      projectColumn(),
      { name: "MTU", kind: "number wide", cell: (it) => it.mtu },
    ]}
    jobs={(it) => [
      (isOperator() || it.project_id === me().project?.id) &&
        deletion("network", it, "The network and its subnets will be deleted. It must have no servers."),
    ]}
  />
);

export const Routers = () => (
  <List<Router>
    kind="router"
    title="Routers"
    scope=""
    empty={
      <>
        No routers. Create one with <code>openstack router create</code>.
      </>
    }
    columns={[
      nameColumn("router"),
      { ...STATUS, sort: undefined },
      relatedColumn("External gateway", "network", (it) => it.external_gateway_info?.network_id),
    ]}
  />
);

export const FloatingIps = () => (
  <List<FloatingIp>
    kind="floating IP"
    title="Floating IPs"
    scope=""
    empty="No floating IPs. Add one from a server's menu."
    columns={[
      { name: "Address", sort: "floating_ip_address", cell: (it) => <code>{it.floating_ip_address}</code> },
      {
        name: "Associated with",
        kind: "name",
        cell: (it) =>
          it.port_details?.device_id ? (
            <Name kind="server" id={it.port_details.device_id} />
          ) : (
            (it.fixed_ip_address ?? "–")
          ),
      },
    ]}
    jobs={(it) => [
      {
        ...deletion("floating IP", it, "The address returns to the pool, and another project may get it."),
        label: "Release",
      },
    ]}
  />
);
