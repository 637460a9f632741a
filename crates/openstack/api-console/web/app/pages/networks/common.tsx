// What the network pages share: ownership, and the devices of ports.

import type { Kind } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import type { Network, Port } from "../../lib/openstack";
import { isOperator, me } from "../../lib/session";
import type { Column } from "../../parts/table";
import { Name, State } from "../../parts/values";

export const INTERFACE = "network:router_interface";
/** The limit of the lists that are read in full. */
export const ROWS_MAX = 1000;

export const ownProject = () => me().project?.id;
export const isOwn = (row: { project_id: string }) => isOperator() || row.project_id === ownProject();

/** Nodes confirm a status outside the store, so the change stream does not report it, and pages poll. */
export const isDown = ({ status }: { status: string }) => status === "DOWN";

export const lacksPhysicalNetwork = (it: Network) => it["router:external"] && it["provider:physical_network"] === null;

/** The router interfaces that pass an API filter. */
export const interfacesOf = (filter: { network_id: string | string[] } | { device_id: string | string[] }) =>
  listResources<Port>("port", { ...filter, device_owner: INTERFACE, limit: ROWS_MAX });

type Device = Pick<Port, "device_id" | "device_owner" | "name">;
const OWNERS: [RegExp, Kind][] = [
  [/^compute:/, "server"],
  [/^network:router/, "router"],
  [/^network:floatingip/, "floating IP"],
  [/^Octavia/, "load balancer"],
];

/** The kind and the id of the resource that uses a port. */
export function deviceOf({ device_id, device_owner }: Device): [Kind, string] | undefined {
  const kind = device_id && OWNERS.find(([owner]) => owner.test(device_owner))?.[1];
  return kind ? [kind, device_id.replace(/^lb-/, "")] : undefined;
}

export function DeviceName({ port }: { port: Device }) {
  const [kind, id] = deviceOf(port) ?? [];
  return (
    <>
      {kind ? <Name kind={kind} id={id} /> : <bdi>{port.name || port.device_owner || "Unattached port"}</bdi>}{" "}
      <small>{kind}</small>
    </>
  );
}

/** The first few of some addresses, one per line. */
export const Addresses = ({ of }: { of: string[] }) => (
  <>
    {of.slice(0, 3).map((text) => (
      <code key={text} class="line">
        {text}
      </code>
    ))}
    {of.length > 3 && <small>and {of.length - 3} more</small>}
  </>
);

export const PORT_COLUMNS: Column<Port>[] = [
  { name: "Device", kind: "name", cell: (it) => <DeviceName port={it} /> },
  { name: "Address", cell: (it) => <Addresses of={it.fixed_ips.map((fixed) => fixed.ip_address)} /> },
  { name: "MAC", kind: "wider", cell: (it) => <code>{it.mac_address}</code> },
  { name: "Status", kind: "wide", cell: (it) => <State state={it.status} /> },
];
