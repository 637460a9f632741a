// The operations that have ended, in the whole cell.

import type { EndedOperation, LogPage } from "../lib/audit";
import { ANY_ID, capital, formatReason, micros, operatorCli, span } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import type { Field } from "../parts/fields";
import { formatUtc, LoggedResource, LogList, nameActor, textFilter, useConditions } from "../parts/log";
import { Message } from "../parts/message";
import { Facts, Page, Section, When } from "../parts/page";
import type { Column } from "../parts/table";
import { State, type Tone } from "../parts/values";

const OUTCOMES = { success: "Succeeded", failure: "Failed", cancelled: "Cancelled", denied: "Refused" };
const TONES: Record<string, Tone> = { success: "good", cancelled: "idle" };
const FILTERS: Field[] = [
  textFilter("action", "Task", "reboot, drain"),
  { name: "outcome", label: "Outcome", optional: "Any", choices: OUTCOMES },
];
/** A query reads files, so the list follows the log's blocks, every few seconds, and not each operation of a busy cell. */
const TOPICS = ["audit log head"];

export const kindWord = (kind: string) =>
  capital(kind.replace("move", "migrate").replace("balancer", "load balancer").replace(/[._-]/g, " "));

/** "Server reboot" says more than the workflow's name, "Server power". */
function nameTask({ kind, variant }: EndedOperation): string {
  const [request] = variant.split(" ");
  return kindWord(request ? `${kind.split(".")[0]} ${request.replace(/(?=[A-Z])/g, " ").toLowerCase()}` : kind);
}

function Outcome({ of: { outcome } }: { of: EndedOperation }) {
  return <State state={outcome === "unknown" ? outcome : OUTCOMES[outcome]} tone={TONES[outcome] ?? "bad"} />;
}

const COLUMNS: Column<EndedOperation>[] = [
  {
    name: "Task",
    cell: (it) => (
      <>
        <a href={`/operations/${it.id}`}>{nameTask(it)}</a>
        <small class="line narrow">{formatUtc(it.started)}</small>
      </>
    ),
  },
  {
    name: "Resource",
    kind: "name",
    cell: ({ resources: [main], reason }) => (
      <>
        {main && <LoggedResource of={main} />}
        {reason && (
          <small class="line wide" title={reason}>
            <bdi>{capital(formatReason(reason))}</bdi>
          </small>
        )}
      </>
    ),
  },
  { name: "User", kind: "wider", cell: (it) => <bdi>{nameActor(it.actor)}</bdi> },
  { name: "Started (UTC)", kind: "wide", cell: (it) => formatUtc(it.started) },
  { name: "Duration", kind: "number wide", cell: (it) => span(it.seconds * 1e6) },
  { name: "Outcome", cell: (it) => <Outcome of={it} /> },
];

const formatCommand = (options: Record<string, unknown>) => operatorCli("operation history", options);

export function TaskHistory() {
  const { action, ...others } = useConditions();
  return (
    <Page
      title="Task history"
      command={formatCommand({ ...others, kind: action })}
      actions={<a href="/operations">Running operations</a>}
    >
      <LogList<EndedOperation>
        label="Task history"
        route="history"
        fields={FILTERS}
        topics={TOPICS}
        id={(it) => `${micros(it.ended)}-${it.id.replaceAll("-", "")}`}
        empty="No operation has ended yet."
        columns={COLUMNS}
      />
    </Page>
  );
}

function Details({ of: it }: { of: EndedOperation }) {
  const parent = it.trigger.match(`^part of operation (${ANY_ID})`)?.[1];
  return (
    <>
      {it.reason && (
        <p class={`note ${TONES[it.outcome] ?? "bad"}`}>
          <bdi>
            <Message text={capital(formatReason(it.reason))} />
          </bdi>
          .
        </p>
      )}
      <Section title="Details">
        <Facts
          facts={{
            Resources: it.resources.map((one) => (
              <div key={one.id}>
                <LoggedResource of={one} />
              </div>
            )),
            Kind: <code>{`${it.kind} ${it.variant}`}</code>,
            User: <bdi>{nameActor(it.actor)}</bdi>,
            Project: it.actor.project_name,
            "Started by": parent ? <a href={`/operations/${parent}`}>Operation {parent}</a> : it.trigger,
            "Started (UTC)": formatUtc(it.started),
            Duration: span(it.seconds * 1e6),
            Coordinator: it.coordinator,
            Request: it.request_id && (
              <a href={`/requests/${it.request_id}`}>
                <code>{it.request_id}</code>
              </a>
            ),
          }}
        />
      </Section>
    </>
  );
}

export function EndedOperationPage({ id }: { id: string }) {
  const loaded = useGet<LogPage<EndedOperation>>(cell("history", { resource: id }), []);
  const operation = loaded.value?.entries.find((it) => it.id === id);
  return (
    <Page
      title={operation ? nameTask(operation) : "Operation"}
      within={["Task history", "/history"]}
      command={formatCommand({ resource: id })}
      beside={operation && <Outcome of={operation} />}
    >
      <When loaded={loaded}>
        {() =>
          operation ? (
            <Details of={operation} />
          ) : (
            <p class="note">This operation is neither running nor in the history, which expires with the audit log.</p>
          )
        }
      </When>
    </Page>
  );
}
