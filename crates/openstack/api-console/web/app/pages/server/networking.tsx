// A server's interfaces, floating IPs and security groups.

import { type Address, find, type Interface, interfacesOf } from "../../lib/connectivity";
import { cli, count } from "../../lib/format";
import { remove } from "../../lib/http";
import { apiPath, topicsOf, updateResource } from "../../lib/kinds";
import { useFetch, usePolling } from "../../lib/load";
import type { SecurityGroup, Server } from "../../lib/openstack";
import { refusalOf } from "../../lib/server-facts";
import { nameColumn, relatedColumn, STATUS } from "../../parts/columns";
import { LocalList } from "../../parts/list";
import { Name } from "../../parts/values";
import { act, addFloatingIp, addGroup, attachInterface } from "./network-jobs";

export const useNetworking = ({ id: server }: Server) =>
  useFetch(server, [`server/${server}`, "port", "floating IP", ...topicsOf("security group")], async () => {
    const ports = await interfacesOf(server);
    const id = [...new Set(ports.flatMap((it) => it.security_groups))];
    const [addresses, groups] = await Promise.all([
      ports.length ? find<Address>("floating IP", { port_id: ports.map((it) => it.id) }) : [],
      id.length ? find<SecurityGroup>("security group", { id }) : [],
    ]);
    return { ports, addresses, groups };
  });

const lines = (addresses: (string | null)[]) =>
  addresses.map((it) => (
    <code key={it} class="line">
      {it}
    </code>
  ));

export function Networking({ server }: { server: Server }) {
  const loaded = useNetworking(server);
  const { ports, addresses, groups } = loaded.value ?? {};
  const down = [...(ports ?? []), ...(addresses ?? [])].filter((it) => it.status === "DOWN");
  usePolling(loaded, server.status === "ACTIVE" ? down.map((it) => it.id).join() : "");
  const fixed = (it: Interface) => it.fixed_ips.map((ip) => ip.ip_address);
  return (
    <>
      <LocalList<Interface>
        title="Interfaces"
        noun="interface"
        rows={ports}
        loaded={loaded}
        create={attachInterface(server)}
        empty="The server is on no network."
        columns={[
          { name: "Network", kind: "name", cell: (it) => <Name kind="network" id={it.network_id} /> },
          { name: "Fixed IP", sort: (it) => fixed(it)[0], cell: (it) => lines(fixed(it)) },
          {
            name: "Floating IP",
            kind: "wide",
            cell: ({ id }) =>
              lines(addresses?.filter((it) => it.port_id === id).map((it) => it.floating_ip_address) ?? []),
          },
          { name: "MAC address", kind: "wider", sort: "mac_address", cell: (it) => <code>{it.mac_address}</code> },
          { ...STATUS, kind: "wide" },
        ]}
        jobs={({ id }) => [
          {
            refusal: refusalOf(server, "detach a NIC"),
            label: "Detach",
            warning: "The server loses the interface's fixed and floating addresses.",
            removes: true,
            command: () => cli("server remove port", {}, server.id, id),
            run: () => remove(`${apiPath("server", server.id)}/os-interface/${id}`),
            done: "The interface is being detached.",
          },
        ]}
      />
      <LocalList<Address>
        title="Floating IPs"
        noun="floating IP"
        rows={addresses}
        create={addFloatingIp(server)}
        empty="The server has no floating IP."
        columns={[
          {
            name: "Address",
            kind: "name",
            sort: "floating_ip_address",
            cell: (it) => <code>{it.floating_ip_address}</code>,
          },
          { name: "Fixed IP", cell: (it) => <code>{it.fixed_ip_address}</code> },
          relatedColumn("External network", "network", (it) => it.floating_network_id),
          { ...STATUS, kind: "wide" },
        ]}
        jobs={({ id }) => [
          {
            label: "Disassociate",
            warning: "Connections through the address end. The project retains it.",
            command: () => cli("floating ip unset --port", {}, id),
            run: () => updateResource("floating IP", id, { port_id: null }),
            done: "Floating IP disassociated.",
          },
        ]}
      />
      <LocalList<SecurityGroup>
        title="Security groups"
        noun="security group"
        rows={groups}
        create={!!ports?.length && addGroup(server, groups)}
        empty="The server has no security group."
        columns={[
          nameColumn("security group"),
          { name: "Rules", kind: "number", cell: (it) => count(it.security_group_rules.length, "rule") },
        ]}
        jobs={({ id }) => [
          {
            label: "Remove",
            warning: "Traffic that only this group allows is blocked.",
            command: () => cli("server remove security group", {}, server.id, id),
            run: () => act(server, { removeSecurityGroup: { name: id } }),
            done: "Security group removed.",
          },
        ]}
      />
    </>
  );
}
