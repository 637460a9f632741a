// The list of servers.

import { useQuery } from "../lib/address";
import { cli, escapeRegExp } from "../lib/format";
import { addressesOf, type Server } from "../lib/openstack";
import { isOperator } from "../lib/session";
import { nameColumn, projectColumn, relatedColumn } from "../parts/columns";
import { ListPage } from "../parts/list";
import type { Columns } from "../parts/table";
import { Ago, ServerState, stateWord } from "../parts/values";
import { jobsOf } from "./server/jobs";

const STATES = ["ACTIVE", "BUILD", "SHUTOFF", "PAUSED", "SUSPENDED", "SHELVED_OFFLOADED", "VERIFY_RESIZE", "ERROR"];

export const NEW_SERVER = { label: "New server", to: "/servers/new" };

/** The first fixed address, and the first floating one. */
function addresses(server: Server) {
  const all = addressesOf(server);
  const shown = [false, true].flatMap((isFloating) => all.find((it) => it.isFloating === isFloating)?.address ?? []);
  return shown.length
    ? shown.map((address) => (
        <code key={address} class="line">
          {address}
        </code>
      ))
    : "–";
}

export const serverColumns = (): Columns<Server> => [
  nameColumn("server", { sort: "display_name" }),
  { name: "Status", sort: "vm_state", cell: (server) => <ServerState server={server} /> },
  { name: "Addresses", kind: "wide", cell: addresses },
  { name: "Flavor", kind: "wider", sort: "instance_type_id", cell: (it) => <bdi>{it.flavor.original_name}</bdi> },
  isOperator() && { ...relatedColumn<Server>("Node", "node", (it) => it["OS-EXT-SRV-ATTR:host"]), sort: "host" },
  projectColumn(),
  { name: "Created", kind: "number wide", sort: "created_at", cell: (server) => <Ago at={server.created} /> },
];

/** The client's option for a filter text: a name or an address. */
function textOption(text: string): Record<string, string> {
  if (/^\d+\.\d+\.[\d.]*$/.test(text)) return { ip: `^${escapeRegExp(text)}` };
  return /^[\da-f]{4}:[\da-f]*:[\da-f:]*$/i.test(text) ? { ip6: `^${text}` } : { name: escapeRegExp(text) };
}

export function Servers() {
  const [{ q = "", status, node, project }] = useQuery();
  const options = { "all-projects": isOperator(), ...textOption(q.trim()), status, host: node, project };
  return (
    <ListPage
      kind="server"
      command={cli("server list", options)}
      search="Filter by name, address or ID"
      filters={[
        { name: "status", label: "Status", options: Object.fromEntries(STATES.map((it) => [it, stateWord(it)])) },
        { name: "node", label: "Node", attribute: "host" },
      ]}
      columns={serverColumns()}
      jobs={jobsOf}
      create={NEW_SERVER}
      empty="There are no servers yet."
    />
  );
}
