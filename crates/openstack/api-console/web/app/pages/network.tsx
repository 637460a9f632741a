// One network, with its subnets and ports.

import { useQuery } from "../lib/address";
import { network } from "../lib/http";
import { useGet } from "../lib/load";
import type { Network, Port, Subnet } from "../lib/openstack";
import { Page, Problem, Section, When } from "../parts/page";
import { Paged, pageAfter, Table } from "../parts/table";
import { Name, State } from "../parts/values";

export function NetworkPage({ id }: { id: string }) {
  const [{ after }] = useQuery();
  const { value, error } = useGet<{ network: Network }>(network(`networks/${id}`), ["network"]);
  const subnets = useGet<{ subnets: Subnet[] }>(network("subnets", { network_id: id }), ["subnet"]);
  const ports = useGet<{ ports: Port[] }>(network("ports", { network_id: id, ...pageAfter(after) }), [
    "server",
    "port",
    "router",
  ]);
  return (
    <Page
      title={value?.network.name || "Network"}
      within={["Networks", "/networks"]}
      command={`openstack network show ${id}; openstack port list --network ${id}`}
    >
      <Problem error={error} />
      <Section title="Subnets">
        <When loaded={subnets}>
          {({ subnets: rows }) => (
            <Table
              label="Subnets"
              rows={rows}
              id={(it) => it.id}
              empty="This network has no subnets, so its servers get no address."
              columns={[
                { name: "Name", kind: "name", cell: (it) => <bdi>{it.name || it.id}</bdi> },
                { name: "Addresses", cell: (it) => <code>{it.cidr}</code> },
                { name: "Gateway", kind: "wide", cell: (it) => <code>{it.gateway_ip}</code> },
                { name: "DHCP", kind: "wide", cell: (it) => (it.enable_dhcp ? "Yes" : "No") },
              ]}
            />
          )}
        </When>
      </Section>
      <Section title="Ports">
        <When loaded={ports}>
          {({ ports: rows }) => (
            <Paged
              label="Ports"
              rows={rows}
              id={(it) => it.id}
              queryKey={ports.key}
              empty="No ports yet."
              columns={[
                {
                  name: "Device",
                  kind: "name",
                  cell: (it) =>
                    it.device_owner.startsWith("compute:") ? (
                      <Name kind="server" id={it.device_id} />
                    ) : (
                      <bdi>{it.name || it.device_owner || "unbound"}</bdi>
                    ),
                },
                { name: "Address", cell: (it) => <code>{it.fixed_ips[0]?.ip_address}</code> },
                { name: "MAC", kind: "wide", cell: (it) => <code>{it.mac_address}</code> },
                { name: "State", kind: "wide", cell: (it) => <State state={it.status} /> },
              ]}
            />
          )}
        </When>
      </Section>
    </Page>
  );
}
