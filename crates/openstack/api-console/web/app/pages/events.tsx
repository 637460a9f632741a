// Live events.

import { useQuery } from "../lib/address";
import { matches, micros } from "../lib/format";
import { compute, get, withQuery } from "../lib/http";
import { type CellEvent, eventLog } from "../lib/live";
import { useFetch } from "../lib/load";
import type { Action, NamedResource } from "../lib/openstack";
import { isOperator } from "../lib/session";
import { useShared } from "../lib/shared";
import { LocalList } from "../parts/list";
import { Page, Section, When } from "../parts/page";
import { Table } from "../parts/table";
import { Ago, Name, State } from "../parts/values";
import { actionWord, Result } from "./server/history";

const SERVERS_MAX = 10;
const EARLIER_MAX = 20;

const isOfServer = ({ type }: CellEvent) => type.startsWith("compute.instance.");
const pathOf = (server: string, request: string) =>
  isOperator() ? `/requests/${request}` : withQuery(`/servers/${server}/history`, { request });

function EventType({ event }: { event: CellEvent }) {
  const { type, subject, data } = event;
  const name = (
    <code class={type.endsWith(".error") ? "bad" : undefined}>{type.replace("compute.instance.", "server.")}</code>
  );
  return data.request_id ? <a href={pathOf(subject, data.request_id)}>{name}</a> : name;
}

/** The cell stores no events, so history comes from the servers' action lists. */
async function earlier() {
  const { servers } = await get<{ servers: NamedResource[] }>(
    compute("servers", { limit: SERVERS_MAX, all_tenants: isOperator() }),
  );
  const of = async (server: NamedResource) => {
    const path = compute(`servers/${server.id}/os-instance-actions`, { limit: EARLIER_MAX });
    const result = await get<{ instanceActions: Action[] }>(path).catch(() => undefined);
    return (result?.instanceActions ?? []).map((action) => ({ ...action, server, at: micros(action.start_time) }));
  };
  return (await Promise.all(servers.map(of)))
    .flat()
    .sort((one, other) => other.at - one.at)
    .slice(0, EARLIER_MAX);
}

export function Events() {
  const [[{ q }], { events, hasGaps }] = [useQuery(), useShared(eventLog)];
  const before = useFetch("earlier", [], earlier);
  return (
    <Page title="Events" command={isOperator() ? "mainstay events watch" : "openstack server event list SERVER"}>
      <LocalList
        title="Live events"
        scope=""
        label="Events"
        rows={events}
        id={(it) => `${it.number}`}
        sort="-number"
        search="Filter by type, name or ID"
        texts={({ type, subject, data }) => [
          type,
          type.replace("compute.instance.", "server."),
          subject,
          data.name,
          data.request_id,
          data.host,
        ]}
        empty="No events since this tab was opened. New ones appear immediately."
        columns={[
          { name: "Event", sort: "type", cell: (event) => <EventType event={event} /> },
          {
            name: "Resource",
            sort: (it) => it.data.name,
            kind: "name",
            cell: (it) =>
              isOfServer(it) ? (
                <a href={`/servers/${it.subject}`}>
                  <bdi>{it.data.name ?? it.subject}</bdi>
                </a>
              ) : (
                <bdi title={it.subject}>{it.data.name || <code>{it.subject.slice(0, 8)}</code>}</bdi>
              ),
          },
          {
            name: "Status",
            kind: "wide",
            sort: (it) => it.data.state,
            cell: ({ data }) => data.state && <State state={data.state} />,
          },
          isOperator() && {
            name: "Node",
            kind: "wider",
            sort: (it) => it.data.host,
            cell: ({ data }) => <Name kind="node" id={data.host} />,
          },
          {
            name: "Time",
            sort: "number",
            kind: "number wide",
            cell: (it) => <time>{new Date(it.at_us / 1000).toLocaleTimeString("en-GB")}</time>,
          },
        ]}
      >
        {hasGaps && (
          <p>
            <small>Some events may be missing: this tab was hidden or disconnected, or they arrived too fast.</small>
          </p>
        )}
      </LocalList>
      <Section title="Recent requests of the newest servers">
        <When loaded={before}>
          {(rows) => (
            <Table
              label="Recent requests"
              rows={rows.filter((it) => matches(q, it.action, it.server.name, it.server.id, it.request_id))}
              queryKey={q}
              id={(it) => it.request_id + it.server.id}
              empty="No requests."
              columns={[
                {
                  name: "Request",
                  cell: (it) => <a href={pathOf(it.server.id, it.request_id)}>{actionWord(it.action)}</a>,
                },
                {
                  name: "Server",
                  kind: "name",
                  cell: ({ server }) => (
                    <a href={`/servers/${server.id}`}>
                      <bdi>{server.name}</bdi>
                    </a>
                  ),
                },
                { name: "Result", kind: "wide", cell: (it) => <Result of={it} /> },
                { name: "Time", kind: "number", cell: (it) => <Ago at={it.at} /> },
              ]}
            />
          )}
        </When>
      </Section>
    </Page>
  );
}
