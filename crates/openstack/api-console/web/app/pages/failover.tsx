// The forecast of host failures: counts for each node, and the outcome for each server of one node or zone.

import { here, useQuery } from "../lib/address";
import { type ForecastSummary, NODE_TOPICS } from "../lib/cell";
import { capital, count, number, quoted, span } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { nameColumn } from "../parts/columns";
import { Fields } from "../parts/fields";
import { LocalList } from "../parts/list";
import { Message } from "../parts/message";
import { Page, Section, When } from "../parts/page";
import { type Columns, Table } from "../parts/table";
import { Badge, Name, State, type Tone } from "../parts/values";

interface NodeForecast {
  name: string;
  zone: string;
  is_spare: boolean;
  servers: number;
  recovered: number;
  causes: Record<string, number>;
}

interface ServerForecast {
  id: string;
  name: string;
  project: string;
  node: string;
  outcome: string;
  destination: string;
  why: string;
}

interface Loss {
  affected: number;
  recovered: number;
  /** The first 500 of `affected`. */
  servers: ServerForecast[];
  warnings: string[];
}

const TOPICS = [...NODE_TOPICS, "server"];
const TONES: Record<string, Tone> = { restarts: "good", "stays-off": "idle", rebuilt: "bad", down: "bad" };

const SERVER_COLUMNS: Columns<ServerForecast> = [
  nameColumn("server"),
  { name: "Project", kind: "wider", cell: (it) => <Name kind="project" id={it.project} /> },
  { name: "Node", kind: "wide", cell: (it) => <Name kind="node" id={it.node} /> },
  {
    name: "Outcome",
    kind: "text",
    cell: (it) => (
      <>
        <State state={it.outcome} tone={TONES[it.outcome] ?? "warn"} />
        {it.destination && `${it.outcome === "waits" ? ", then evacuates to" : " on"} ${it.destination}`}
        <small>
          <bdi>
            <Message text={it.why} />
          </bdi>
        </small>
      </>
    ),
  },
];

const NODE_COLUMNS: Columns<NodeForecast> = [
  {
    name: "Name",
    kind: "name",
    sort: "name",
    cell: (it) => (
      <>
        <a href={here({ lose: it.name })}>{it.name}</a> {it.is_spare && <Badge>Spare</Badge>}
      </>
    ),
  },
  { name: "Zone", kind: "wider", sort: "zone", cell: (it) => <bdi>{it.zone}</bdi> },
  { name: "Servers", kind: "number wide", sort: "servers", cell: (it) => number(it.servers) },
  { name: "Recover", kind: "number", sort: "recovered", cell: (it) => number(it.recovered) },
  {
    name: "Not recovered",
    kind: "text",
    sort: (it) => it.recovered - it.servers,
    cell: (it) =>
      Object.entries(it.causes)
        .map(([cause, servers]) => `${capital(cause.replaceAll("-", " "))}: ${number(servers)}`)
        .join(", ") || "–",
  },
];

function Outcome({ lose }: { lose: string }) {
  const loss = useGet<Loss>(cell("loss", { lose }), TOPICS);
  return (
    <When loaded={loss}>
      {({ affected, recovered, servers, warnings }) => (
        <>
          <p role="status" class={`verdict ${recovered < affected ? "bad" : "good"}`}>
            {affected
              ? `${number(recovered)} of ${count(affected, "server")} would recover automatically.`
              : "No server would be affected."}
          </p>
          {warnings.map((text) => (
            <p key={text} class="note warn">
              {text}.
            </p>
          ))}
          {affected > 0 && (
            <Table
              label="Affected servers"
              rows={servers}
              queryKey={`${lose} ${loss.isStale}`}
              columns={SERVER_COLUMNS}
              empty=""
            />
          )}
          {affected > servers.length && <p>The command below lists {number(affected - servers.length)} more.</p>}
        </>
      )}
    </When>
  );
}

export function Failover() {
  const [query, change] = useQuery();
  const forecasts = useGet<{ summary: ForecastSummary | null; nodes: NodeForecast[] }>(cell("forecasts"), TOPICS);
  const { summary, nodes } = forecasts.value ?? {};
  const choices = Object.fromEntries([
    ...(nodes ?? []).map(({ zone }) => [`zone:${zone}`, `Zone ${zone}`]),
    ...(nodes ?? []).map(({ name }) => [name, name]),
  ]);
  return (
    <Page title="Failover" command={`mainstay what-if ${query.lose ? `--lose ${quoted(query.lose)}` : "--lose-each"}`}>
      <Section title="What if a host fails now?">
        <div class="question">
          {nodes && (
            <Fields
              fields={[{ name: "lose", label: "Node or zone", choices, optional: "Choose one" }]}
              values={query}
              onChange={change}
            />
          )}
        </div>
        {query.lose && <Outcome lose={query.lose} />}
      </Section>
      <LocalList
        title="Loss of each node"
        scope=""
        loaded={forecasts}
        rows={nodes}
        search="Filter by name or zone"
        texts={(it) => [it.name, it.zone]}
        columns={NODE_COLUMNS}
        empty={summary ? "No node is up." : "The first forecast is not ready. Reload in a moment."}
      >
        {summary && (
          <p>
            {summary.spare_nodes.length ? (
              `Capacity is held on ${summary.spare_nodes.join(", ")}.`
            ) : (
              <Message text="No capacity is held for a host failure: `mainstay node spare NODE` holds a node." />
            )}
            {summary.is_outdated &&
              summary.age_seconds > 0 &&
              ` These counts are ${span(summary.age_seconds * 1e6)} old.`}
          </p>
        )}
      </LocalList>
    </Page>
  );
}
