// Operations in flight, and one with its journal.

import { type JournalLine, OPERATION_TOPICS, type Operation } from "../lib/cell";
import { capital, count, isId, span } from "../lib/format";
import { cell, post } from "../lib/http";
import { KINDS, type Kind } from "../lib/kinds";
import { useGet, usePolling } from "../lib/load";
import { type Job, JobButton } from "../parts/jobs";
import { LocalList } from "../parts/list";
import { Facts, Page, Section, When } from "../parts/page";
import { type Column, Table } from "../parts/table";
import { Ago, Name, State } from "../parts/values";
import { EndedOperationPage, kindWord } from "./task-history";

const attempts = (operations: Operation[] = []) => operations.map((it) => `${it.id} ${it.step} ${it.failures}`).join();

export function useOperations() {
  const loaded = useGet<{ works: Operation[] }>(cell("operations"), OPERATION_TOPICS);
  usePolling(loaded, attempts(loaded.value?.works));
  return loaded;
}

const stepOf = (it: Operation) => capital(it.undoing ? `undo: ${it.step}` : it.step);

/** An operation's kind begins with that of its subject. */
function Subject({ of: { kind, subject } }: { of: Operation }) {
  const resource = kind.replace(/\..*/, "").replace("balancer", "load balancer") as Kind;
  if (resource === "node") return <Name kind="node" id={subject.split(":")[1]} />;
  return isId(subject) && resource in KINDS ? <Name kind={resource} id={subject} /> : <bdi>{subject}</bdi>;
}

function Progress({ of }: { of: Operation }) {
  if (of.failures) return <State state={count(of.failures, "failure")} tone="bad" />;
  return of.waiting || of.queued ? (
    <State state={of.queued ? "queued" : "waiting"} tone="idle" />
  ) : (
    <State state="running" />
  );
}

const retry = ({ id, kind }: Operation): Job => ({
  label: "Retry",
  subject: kindWord(kind),
  command: () => `mainstay operation retry ${id}`,
  run: () => post(cell("retry", { id })),
  done: "The operation is being retried.",
});

export const operationJobs = (it: Operation) => [it.failures > 0 && retry(it)];

export const OPERATION_COLUMNS: Column<Operation>[] = [
  { name: "Operation", sort: "kind", cell: (it) => <a href={`/operations/${it.id}`}>{kindWord(it.kind)}</a> },
  { name: "Resource", kind: "wide", cell: (it) => <Subject of={it} /> },
  {
    name: "Step",
    kind: "text wide",
    sort: stepOf,
    cell: (it) => (
      <>
        {stepOf(it)}{" "}
        <small>
          <bdi>{it.error}</bdi>
        </small>
      </>
    ),
  },
  { name: "Status", sort: "failures", cell: (it) => <Progress of={it} /> },
  { name: "Started", kind: "number wide", sort: "accepted_us", cell: (it) => <Ago at={it.accepted_us} /> },
];

export function Operations() {
  const loaded = useOperations();
  return (
    <Page title="Operations" command="mainstay operation list" actions={<a href="/history">Task history</a>}>
      <LocalList
        label="Operations"
        noun="operation"
        loaded={loaded}
        rows={loaded.value?.works}
        columns={OPERATION_COLUMNS}
        sort="accepted_us"
        search="Filter by type, step, error or ID"
        texts={(it) => [kindWord(it.kind), it.step, it.error, it.id, it.subject, it.request_id]}
        name={(it) => kindWord(it.kind)}
        jobs={operationJobs}
        empty="No operations are running. Most finish within a second."
      />
    </Page>
  );
}

export function OperationPage({ id }: { id: string }) {
  const loaded = useGet<{ work: Operation; journal: JournalLine[] }>(cell("operation", { id }), OPERATION_TOPICS);
  const operation = loaded.value?.work;
  usePolling(loaded, attempts(operation && [operation]));
  const frame = { within: ["Operations", "/operations"] as [string, string], command: `mainstay operation show ${id}` };
  if (loaded.error?.status === 422) return <EndedOperationPage id={id} />;
  return (
    <Page
      title={operation ? kindWord(operation.kind) : "Operation"}
      {...frame}
      beside={operation && <Progress of={operation} />}
      actions={operation && <JobButton job={retry(operation)} />}
    >
      <When loaded={loaded}>
        {({ work: it, journal }) => (
          <>
            {it.error && (
              <p class="note bad">
                <bdi>{capital(it.error)}</bdi>. It is retried automatically. Once the cause is fixed, Retry skips the
                wait.
              </p>
            )}
            <Section title="Details">
              <Facts
                facts={{
                  Resource: <Subject of={it} />,
                  Step: stepOf(it),
                  "Abort reason": it.abort,
                  Started: <Ago at={it.accepted_us} />,
                  Coordinator: it.owner + (it.taken_from && `, taken over from ${it.taken_from}`),
                  Request: it.request_id && (
                    <a href={`/requests/${it.request_id}`}>
                      <code>{it.request_id}</code>
                    </a>
                  ),
                }}
              />
            </Section>
            <Section title="Journal">
              <Table
                label="Journal"
                rows={journal.slice(-200)}
                id={(line) => `${line.number}`}
                empty="No step has ended yet."
                columns={[
                  { name: "Step", kind: "name", cell: (line) => line.step_name || line.step },
                  {
                    name: "Event",
                    kind: "text",
                    cell: (line) => (
                      <>
                        {capital(line.event)}{" "}
                        <small>
                          <bdi>{line.reason}</bdi>
                        </small>
                      </>
                    ),
                  },
                  { name: "Elapsed", kind: "number", cell: (line) => span(Math.max(line.at_us - it.accepted_us, 0)) },
                ]}
              />
            </Section>
          </>
        )}
      </When>
    </Page>
  );
}
