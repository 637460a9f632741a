// One network, with its subnets and ports.

import type { Network, Port, Subnet } from "../lib/openstack";
import { nameColumn, STATUS } from "../parts/columns";
import { Detail } from "../parts/detail";
import { List } from "../parts/list";
import { Name } from "../parts/values";

export const NetworkPage = ({ id }: { id: string }) => (
  <Detail<Network> kind="network" id={id} command={`openstack network show ${id}; openstack port list --network ${id}`}>
    {() => (
      <>
        <List<Subnet>
          kind="subnet"
          title="Subnets"
          query={{ network_id: id }}
          empty="This network has no subnets, so its servers get no address."
          columns={[
            nameColumn(),
            { name: "CIDR", cell: (it) => <code>{it.cidr}</code> },
            { name: "Gateway", kind: "wide", cell: (it) => <code>{it.gateway_ip}</code> },
            { name: "DHCP", kind: "wide", cell: (it) => (it.enable_dhcp ? "Yes" : "No") },
          ]}
        />
        <List<Port>
          kind="port"
          title="Ports"
          scope=""
          query={{ network_id: id }}
          empty="No ports yet."
          columns={[
            {
              name: "Device",
              kind: "name",
              cell: (it) =>
                it.device_owner.startsWith("compute:") ? (
                  <Name kind="server" id={it.device_id} />
                ) : (
                  <bdi>{it.name || it.device_owner || "Unbound"}</bdi>
                ),
            },
            { name: "Address", cell: (it) => <code>{it.fixed_ips[0]?.ip_address}</code> },
            { name: "MAC", kind: "wide", cell: (it) => <code>{it.mac_address}</code> },
            { ...STATUS, kind: "wide", sort: undefined },
          ]}
        />
      </>
    )}
  </Detail>
);
