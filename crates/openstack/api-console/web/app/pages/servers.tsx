// The list of servers.

import { useQuery } from "../lib/address";
import { serverSearch } from "../lib/choices";
import { isId, option } from "../lib/format";
import { asApiError, compute, get } from "../lib/http";
import { useFetch } from "../lib/load";
import { addressesOf, type Server } from "../lib/openstack";
import { isOperator, mayChange } from "../lib/session";
import { JobMenu } from "../parts/jobs";
import { Page, When } from "../parts/page";
import { type Column, Paged, pageAfter, Search } from "../parts/table";
import { Ago, Name, ServerState, stateWord } from "../parts/values";
import { jobsOf } from "./server/jobs";

const STATES = ["ACTIVE", "BUILD", "SHUTOFF", "PAUSED", "SUSPENDED", "SHELVED_OFFLOADED", "VERIFY_RESIZE", "ERROR"];

export const serverColumns = (): (Column<Server> | false)[] => [
  {
    name: "Name",
    kind: "name",
    cell: ({ id, name }) => (
      <a href={`/servers/${id}`}>
        <bdi>{name}</bdi>
      </a>
    ),
  },
  { name: "State", cell: (server) => <ServerState server={server} /> },
  { name: "Address", kind: "wide", cell: (server) => <code>{addressesOf(server)[0]?.address ?? "–"}</code> },
  { name: "Flavor", kind: "wider", cell: (server) => <bdi>{server.flavor.original_name}</bdi> },
  isOperator() && { name: "Node", kind: "wide", cell: (server) => server["OS-EXT-SRV-ATTR:host"] },
  isOperator() && { name: "Project", kind: "wider", cell: (server) => <Name kind="project" id={server.tenant_id} /> },
  { name: "Age", kind: "number wide", cell: (server) => <Ago at={server.created} bare /> },
  mayChange() && {
    name: "Actions",
    kind: "tools",
    cell: (server) => <JobMenu jobs={jobsOf(server)} subject={server.name} look="quiet" />,
  },
];

async function withId(id: string): Promise<{ servers: Server[] }> {
  try {
    return { servers: [(await get<{ server: Server }>(compute(`servers/${id.toLowerCase()}`))).server] };
  } catch (error) {
    if (asApiError(error).status === 404) return { servers: [] };
    throw error;
  }
}

export function Servers() {
  const [{ q = "", status = "", node, after }, change] = useQuery();
  const search = serverSearch(q);
  const path = compute("servers/detail", {
    ...pageAfter(after),
    ...search,
    status,
    host: node,
    all_tenants: isOperator(),
  });
  const loaded = useFetch(path, ["server", "floating IP"], () =>
    isId(q.trim()) ? withId(q.trim()) : get<{ servers: Server[] }>(path),
  );
  const filters = Object.entries({ ...search, status, host: node }).map(([name, value]) => option(name, value));
  const empty = q || status || node ? "No server matches this search." : "There are no servers yet.";
  return (
    <Page
      title="Servers"
      command={`openstack server list${isOperator() ? " --all-projects" : ""}${filters.join("")}`}
      actions={
        mayChange() && (
          <a class="button primary" href="/servers/new">
            New server
          </a>
        )
      }
    >
      <div class="card">
        <search>
          <Search label="Name, address or id" />
          <select aria-label="State" value={status} onChange={(event) => change({ status: event.currentTarget.value })}>
            <option value="">Any state</option>
            {STATES.map((state) => (
              <option key={state} value={state}>
                {stateWord(state)}
              </option>
            ))}
          </select>
          {node && (
            <button type="button" onClick={() => change({ node: "" })}>
              On <bdi>{node}</bdi> <span aria-hidden="true">×</span>
              <span class="unseen">(remove this filter)</span>
            </button>
          )}
        </search>
        <When loaded={loaded}>
          {({ servers }) => (
            <Paged
              label="Servers"
              rows={servers}
              id={(it) => it.id}
              queryKey={loaded.key}
              columns={serverColumns()}
              empty={empty}
            />
          )}
        </When>
      </div>
    </Page>
  );
}
