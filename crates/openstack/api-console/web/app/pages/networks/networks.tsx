// Networks, and one network with its subnets and ports.

import { useQuery } from "../../lib/address";
import { withQuery } from "../../lib/http";
import { getResource } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import { useFetch } from "../../lib/load";
import type { Network, Port, Subnet } from "../../lib/openstack";
import type { RouteProps } from "../../lib/sections";
import { isOperator } from "../../lib/session";
import { CREATED, nameColumn, projectColumn } from "../../parts/columns";
import { Detail } from "../../parts/detail";
import { JobButton } from "../../parts/jobs";
import { List, ListPage, LocalList } from "../../parts/list";
import { Facts, Redirect, Section } from "../../parts/page";
import { deletion } from "../../parts/standard-jobs";
import { Ago, Name } from "../../parts/values";
import { Addresses, interfacesOf, isOwn, lacksPhysicalNetwork, PORT_COLUMNS, ROWS_MAX } from "./common";
import { networkJobs, newNetwork, newSubnet, subnetJobs } from "./network-jobs";
import { CHECK_REACHABILITY } from "./reach";
import { inSubnet } from "./router-jobs";

interface Row extends Network {
  ranges: Subnet[];
  interfaces: Port[];
}

const TOPICS = ["network", "subnet", "router"];
// compatibility: the released tabs of this page.
const TABS = new Map([
  ["groups", "/security-groups"],
  ["routers", "/routers"],
  ["floating", "/floating-ips"],
]);

async function withSubnets(rows: Network[]): Promise<Row[]> {
  const network_id = rows.map(({ id }) => id);
  const [subnets, ports] = await Promise.all([
    listResources<Subnet>("subnet", { network_id, limit: ROWS_MAX }),
    interfacesOf({ network_id }),
  ]);
  return rows.map((it) => ({
    ...it,
    ranges: subnets.filter((subnet) => subnet.network_id === it.id),
    interfaces: ports.filter((port) => port.network_id === it.id),
  }));
}

export const networkType = (it: Network) => (it["router:external"] ? "External" : it.shared ? "Shared" : "Private");
const interfacesIn = (network: Row, subnet: Subnet) => network.interfaces.filter((port) => inSubnet(port, subnet.id));
const jobsOf = (network: Row) =>
  networkJobs(
    network,
    network.ranges.filter((it) => it.gateway_ip && !interfacesIn(network, it).length),
  );

function RouterName({ ports }: { ports: Port[] }) {
  const others = new Set(ports.map((it) => it.device_id)).size - 1;
  return (
    <>
      <Name kind="router" id={ports[0]?.device_id} /> {others > 0 && <small>and {others} more</small>}
    </>
  );
}

export function Networks() {
  const [{ show = "", ...query }] = useQuery();
  // compatibility: the reachability check was a part of this page.
  const moved = query.from || query.to ? withQuery(CHECK_REACHABILITY.to, query) : TABS.get(show);
  if (moved) return <Redirect to={moved} />;
  return (
    <ListPage<Row>
      kind="network"
      topics={TOPICS}
      extend={withSubnets}
      create={newNetwork()}
      actions={<JobButton job={CHECK_REACHABILITY} />}
      empty="No networks yet."
      jobs={jobsOf}
      columns={[
        nameColumn("network"),
        { name: "Subnets", cell: (it) => <Addresses of={it.ranges.map(({ cidr }) => cidr).sort()} /> },
        { name: "Type", kind: "wide", cell: networkType },
        { name: "Router", kind: "wide", cell: (it) => <RouterName ports={it.interfaces} /> },
        projectColumn(),
        CREATED,
      ]}
    />
  );
}

export function NetworkPage({ id }: RouteProps) {
  const loaded = useFetch(id, TOPICS, async () => (await withSubnets([await getResource("network", id)]))[0] as Row);
  return (
    <Detail<Row> kind="network" id={id} loaded={loaded} jobs={jobsOf}>
      {(network) => (
        <>
          {lacksPhysicalNetwork(network) && (
            <p class="note warn">
              This external network has no physical network, so its routers and floating IPs carry no external traffic.
              Create a network that has one, and set it as the routers' gateway.{" "}
              <JobButton job={isOperator() && newNetwork()} />
            </p>
          )}
          <Section title="Details">
            <Facts
              facts={{
                Type: networkType(network),
                "Physical network": network["provider:physical_network"],
                VLAN: network["provider:network_type"] === "vlan" && network["provider:segmentation_id"],
                MTU: network.mtu,
                Project: isOperator() && <Name kind="project" id={network.project_id} />,
                Created: <Ago at={network.created_at} />,
                ID: <code>{id}</code>,
              }}
            />
          </Section>
          <LocalList<Subnet>
            title="Subnets"
            noun="subnet"
            rows={network.ranges}
            texts={(it) => [it.name, it.cidr]}
            create={isOwn(network) && newSubnet(network)}
            empty={
              isOwn(network) ? "No subnets, so servers get no address here." : "No subnets are visible to this project."
            }
            jobs={(it) => (isOwn(network) ? subnetJobs(it, interfacesIn(network, it)) : [])}
            columns={[
              nameColumn(),
              { name: "CIDR", sort: "cidr", cell: (it) => <code>{it.cidr}</code> },
              { name: "Gateway", kind: "wider", cell: (it) => <code>{it.gateway_ip}</code> },
              { name: "Router", kind: "wide", cell: (it) => <RouterName ports={interfacesIn(network, it)} /> },
              { name: "DNS servers", kind: "wider", cell: (it) => <Addresses of={it.dns_nameservers} /> },
              { name: "DHCP", kind: "wide", cell: (it) => (it.enable_dhcp ? "On" : "Off") },
            ]}
          />
          <List<Port>
            kind="port"
            title="Ports"
            search="Filter by address or MAC"
            query={{ network_id: id }}
            empty="No ports yet. Each server and router on this network has one."
            jobs={(it) => [
              !it.device_id && (isOwn(it) || isOwn(network)) && deletion("port", it, "Its addresses are released."),
            ]}
            columns={PORT_COLUMNS}
          />
        </>
      )}
    </Detail>
  );
}
