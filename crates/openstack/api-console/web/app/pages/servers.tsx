// The list of servers.

import { useQuery } from "../lib/address";
import { cli } from "../lib/format";
import { addressesOf, type Server } from "../lib/openstack";
import { FACT_TOPICS } from "../lib/server-facts";
import { isOperator } from "../lib/session";
import { nameColumn, projectColumn } from "../parts/columns";
import { JobButton } from "../parts/jobs";
import { ListPage } from "../parts/list";
import type { Columns } from "../parts/table";
import { Ago, Name, ServerState, stateWord } from "../parts/values";
import { jobsOf } from "./server/jobs";
import { ProtectionStep, ProtectionSummary } from "./server/protection";

const STATES = ["ACTIVE", "BUILD", "SHUTOFF", "PAUSED", "SUSPENDED", "SHELVED_OFFLOADED", "VERIFY_RESIZE", "ERROR"];

export const NEW_SERVER = { label: "New server", to: "/servers/new" };
export const INSTALL_SERVER = { label: "Install from an ISO", to: "/servers/install" };

/** The first floating and the first fixed address. */
const addresses = (server: Server) =>
  [true, false].map((isFloating) => {
    const address = addressesOf(server).find((it) => it.isFloating === isFloating)?.address;
    return (
      address && (
        <code key={address} class="line">
          {address}
        </code>
      )
    );
  });

export const serverColumns = (): Columns<Server> => [
  nameColumn("server", { sort: "display_name" }),
  { name: "Status", sort: "vm_state", cell: (server) => <ServerState server={server} /> },
  { name: "Protection", kind: "wide", cell: (server) => <ProtectionSummary server={server} /> },
  { name: "Next step", kind: "tools wider", cell: (server) => <ProtectionStep server={server} look="quiet" /> },
  { name: "Addresses", kind: "wide", cell: addresses },
  {
    name: "Flavor",
    kind: "widest",
    sort: "instance_type_id",
    cell: (server) => <bdi>{server.flavor.original_name}</bdi>,
  },
  isOperator() && {
    name: "Node",
    kind: "wider",
    sort: "host",
    cell: (it) => <Name kind="node" id={it["OS-EXT-SRV-ATTR:host"]} />,
  },
  projectColumn(),
  { name: "Created", kind: "number wider", sort: "created_at", cell: (server) => <Ago at={server.created} /> },
];

export function Servers() {
  const [{ status, node, project }] = useQuery();
  return (
    <ListPage<Server>
      kind="server"
      command={cli("server list", { "all-projects": isOperator(), project, status, host: node })}
      search="Filter by name, address or ID"
      filters={[
        { name: "status", label: "Status", options: Object.fromEntries(STATES.map((it) => [it, stateWord(it)])) },
        isOperator() && { name: "node", label: "Node", attribute: "host" },
      ]}
      columns={serverColumns()}
      jobs={jobsOf}
      topics={FACT_TOPICS}
      actions={<JobButton job={INSTALL_SERVER} />}
      create={NEW_SERVER}
      empty="There are no servers yet."
    />
  );
}
