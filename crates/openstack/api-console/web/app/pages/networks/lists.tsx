// Networks, routers and floating IPs.

import { useQuery } from "../../lib/address";
import { option, quoted } from "../../lib/format";
import { get, network, post, remove } from "../../lib/http";
import { useFetch, useGet } from "../../lib/load";
import type { FloatingIp, Network, Router, Subnet } from "../../lib/openstack";
import { isOperator, mayChange, me } from "../../lib/session";
import { type Job, JobButton, JobMenu } from "../../parts/jobs";
import { Section, When } from "../../parts/page";
import { Paged, pageAfter } from "../../parts/table";
import { Name, State } from "../../parts/values";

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

const deletion = ({ id, name }: Network): Job => ({
  label: "Delete",
  subject: name || id,
  warning: "The network and its subnets will be deleted. It must have no servers.",
  command: () => `openstack network delete ${id}`,
  run: () => remove(network(`networks/${id}`)),
  done: "The network is deleted.",
});

async function networksAfter(after: string | undefined) {
  const { networks } = await get<{ networks: Network[] }>(network("networks", pageAfter(after)));
  const subnetsPath = `${network("subnets")}?${networks.map(({ id }) => `network_id=${id}`).join("&")}`;
  const subnets = networks.length ? (await get<{ subnets: Subnet[] }>(subnetsPath)).subnets : [];
  return networks.map((it) => ({
    ...it,
    ranges: subnets
      .filter((subnet) => subnet.network_id === it.id)
      .map(({ cidr }) => cidr)
      .sort(),
  }));
}

export function NetworkList() {
  const [{ after = "" }] = useQuery();
  const loaded = useFetch(after, ["network", "subnet"], () => networksAfter(after));
  const isMine = (it: Network) => isOperator() || it.project_id === me().project?.id;
  return (
    <Section title="Networks" actions={mayChange() && <JobButton job={create} />}>
      <When loaded={loaded}>
        {(rows) => (
          <Paged
            label="Networks"
            rows={rows}
            id={(it) => it.id}
            queryKey={loaded.key}
            empty="There are no networks yet."
            columns={[
              {
                name: "Name",
                kind: "name",
                cell: ({ id, name }) => (
                  <a href={`/networks/${id}`}>
                    <bdi>{name || id}</bdi>
                  </a>
                ),
              },
              {
                name: "Addresses",
                cell: ({ ranges }) =>
                  ranges.slice(0, 3).map((range) => (
                    <code key={range} class="line">
                      {range}
                    </code>
                  )),
              },
              {
                name: "Kind",
                kind: "wide",
                cell: (it) => (it["router:external"] ? "External" : it.shared ? "Shared" : "Private"),
              },
              isOperator() && {
                name: "Project",
                kind: "wider",
                cell: (it) => <Name kind="project" id={it.project_id} />,
              },
              { name: "MTU", kind: "number wide", cell: (it) => it.mtu },
              mayChange() && {
                name: "Actions",
                kind: "tools",
                cell: (it) => isMine(it) && <JobMenu jobs={[deletion(it)]} subject={it.name} look="quiet" />,
              },
            ]}
          />
        )}
      </When>
    </Section>
  );
}

export function Routers() {
  const [{ after }] = useQuery();
  const loaded = useGet<{ routers: Router[] }>(network("routers", pageAfter(after)), ["router"]);
  return (
    <Section title="Routers">
      <When loaded={loaded}>
        {({ routers }) => (
          <Paged
            label="Routers"
            rows={routers}
            id={(it) => it.id}
            queryKey={loaded.key}
            empty={
              <>
                No routers. Create one with <code>openstack router create</code>.
              </>
            }
            columns={[
              { name: "Name", kind: "name", cell: ({ id, name }) => <bdi>{name || id}</bdi> },
              { name: "State", cell: (it) => <State state={it.status} /> },
              {
                name: "External gateway",
                cell: ({ external_gateway_info: out }) => (out ? <Name kind="network" id={out.network_id} /> : "none"),
              },
            ]}
          />
        )}
      </When>
    </Section>
  );
}

const release = ({ id, floating_ip_address: subject }: FloatingIp): Job => ({
  label: "Release",
  subject,
  warning: "The address returns to the pool, and another project may get it.",
  command: () => `openstack floating ip delete ${id}`,
  run: () => remove(network(`floatingips/${id}`)),
  done: "The address is released.",
});

export function FloatingIps() {
  const [{ after }] = useQuery();
  const loaded = useGet<{ floatingips: FloatingIp[] }>(network("floatingips", pageAfter(after)), ["floating IP"]);
  return (
    <Section title="Floating IPs">
      <When loaded={loaded}>
        {({ floatingips }) => (
          <Paged
            label="Floating IPs"
            rows={floatingips}
            id={(it) => it.id}
            queryKey={loaded.key}
            empty="No floating IPs. Add one from a server's menu."
            columns={[
              { name: "Address", cell: (it) => <code>{it.floating_ip_address}</code> },
              {
                name: "Associated with",
                kind: "name",
                cell: (it) =>
                  it.port_details?.device_id ? (
                    <Name kind="server" id={it.port_details.device_id} />
                  ) : (
                    (it.fixed_ip_address ?? "none")
                  ),
              },
              mayChange() && {
                name: "Actions",
                kind: "tools",
                cell: (it) => <JobButton job={release(it)} look="quiet" />,
              },
            ]}
          />
        )}
      </When>
    </Section>
  );
}
