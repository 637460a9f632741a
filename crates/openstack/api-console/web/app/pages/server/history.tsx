// A server's action list, and the timeline of each request.

import { here, useQuery } from "../../lib/address";
import { capital, formatReason, micros, span } from "../../lib/format";
import { compute, get } from "../../lib/http";
import { pageAfter } from "../../lib/lists";
import { useGet } from "../../lib/load";
import type { Action } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import { List } from "../../parts/list";
import { Empty, Section, When } from "../../parts/page";
import { Ago, State } from "../../parts/values";
import { Waterfall } from "../../parts/waterfall";

type ActionList = { instanceActions: Action[] };

export const actionWord = (action: string) =>
  capital(action.replace(/[A-Z]/g, " $&").replace(/[_-]/g, " ").toLowerCase());

/** An action's record is written on acceptance and on completion. */
const took = (it: Action) => micros(it.updated_at) - micros(it.start_time);

export function Result({ of }: { of: Action }) {
  if (of.message) return <State state="failed" tone="bad" />;
  return took(of) ? <State state="done" tone="good" /> : <State state="accepted" />;
}

function Steps({ id, request }: { id: string; request: string }) {
  const path = compute(`servers/${id}/os-instance-actions/${encodeURIComponent(request)}`);
  const loaded = useGet<{ instanceAction: Action }>(path, [`server/${id}`]);
  const action = loaded.value?.instanceAction;
  const bars = (action?.events ?? []).map(({ event, start_time, finish_time, result, details }) => ({
    name: event,
    start: micros(start_time),
    took: finish_time ? micros(finish_time) - micros(start_time) : 0,
    error: result === "Error" ? formatReason(details ?? "It failed") : "",
  }));
  return (
    <Section
      title={action ? `Steps: ${actionWord(action.action)}` : "Steps"}
      actions={isOperator() && <a href={`/requests/${request}`}>Full trace</a>}
    >
      <When loaded={loaded}>
        {() => (bars.length ? <Waterfall label="Steps" bars={bars} /> : <Empty>No step has ended yet.</Empty>)}
      </When>
      <p>
        <small>
          Request <code>{request}</code>
        </small>
      </p>
    </Section>
  );
}

export function History({ id }: { id: string }) {
  const [{ request }] = useQuery();
  const [path, topics] = [`servers/${id}/os-instance-actions`, [`server/${id}`]];
  const newest = useGet<ActionList>(request ? undefined : compute(path, { limit: 1 }), topics);
  const shown = request ?? newest.value?.instanceActions[0]?.request_id;
  return (
    <>
      {shown && <Steps id={id} request={shown} />}
      <List<Action>
        title="Requests"
        scope=""
        search={false}
        load={async ({ after }) => ({ rows: (await get<ActionList>(compute(path, pageAfter(after)))).instanceActions })}
        topics={topics}
        id={(it) => it.request_id}
        empty="No requests are recorded."
        columns={[
          {
            name: "Request",
            kind: "name",
            cell: (it) => (
              <a href={here({ request: it.request_id })} aria-current={it.request_id === shown}>
                {actionWord(it.action)}
              </a>
            ),
          },
          { name: "Result", cell: (it) => <Result of={it} /> },
          { name: "Duration", kind: "number wide", cell: (it) => (took(it) ? span(took(it)) : "") },
          { name: "Started", kind: "number", cell: (it) => <Ago at={it.start_time} /> },
        ]}
      />
    </>
  );
}
