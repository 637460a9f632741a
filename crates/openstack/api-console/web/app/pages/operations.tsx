// Operations in flight, and one with its journal.

import { useQuery } from "../lib/address";
import { type JournalLine, OPERATION_TOPICS, type Operation } from "../lib/cell";
import { capital, count, isId, span } from "../lib/format";
import { cell, post } from "../lib/http";
import { useGet, usePolling } from "../lib/load";
import { type Job, JobButton } from "../parts/jobs";
import { Facts, Page, Section, When } from "../parts/page";
import { ClientPaged, type Column, matches, Search, Table } from "../parts/table";
import { Ago, Name, State } from "../parts/values";

const attempts = (operations: Operation[] = []) => operations.map((it) => `${it.id} ${it.step} ${it.failures}`).join();

export function useOperations() {
  const loaded = useGet<{ works: Operation[] }>(cell("operations"), OPERATION_TOPICS);
  usePolling(loaded, attempts(loaded.value?.works));
  return loaded;
}

const kindWord = (kind: string) => capital(kind.replace(/[._-]/g, " "));
const stepOf = (it: Operation) => (it.undoing ? `undo: ${it.step}` : it.step);
const Subject = ({ of }: { of: Operation }) =>
  isId(of.subject) ? <Name kind="server" id={of.subject} /> : <bdi>{of.subject}</bdi>;

function Progress({ of }: { of: Operation }) {
  if (of.failures) return <State state={count(of.failures, "failure")} tone="bad" />;
  return of.waiting ? <State state="waiting" tone="idle" /> : <State state="running" />;
}

const retry = ({ id, kind }: Operation): Job => ({
  label: "Retry",
  subject: kindWord(kind),
  command: () => `mainstay operation retry ${id}`,
  run: () => post(cell("retry", { id })),
  done: "The operation is being retried.",
});

export const OPERATION_COLUMNS: Column<Operation>[] = [
  { name: "Operation", cell: (it) => <a href={`/operations/${it.id}`}>{kindWord(it.kind)}</a> },
  { name: "Resource", kind: "wide", cell: (it) => <Subject of={it} /> },
  {
    name: "Step",
    kind: "text wide",
    cell: (it) => (
      <>
        {stepOf(it)}{" "}
        <small>
          <bdi>{it.error}</bdi>
        </small>
      </>
    ),
  },
  { name: "State", cell: (it) => <Progress of={it} /> },
  { name: "Age", kind: "number", cell: (it) => <Ago at={it.accepted_us} bare /> },
  { name: "Actions", kind: "tools wide", cell: (it) => it.failures > 0 && <JobButton job={retry(it)} look="quiet" /> },
];

export function Operations() {
  const [[{ q }], loaded] = [useQuery(), useOperations()];
  const empty = q ? "No operation matches this search." : "No operations are running. Most finish within a second.";
  return (
    <Page title="Operations" command="mainstay operation list">
      <div class="card">
        <search>
          <Search label="Kind, step, error or id" />
        </search>
        <When loaded={loaded}>
          {({ works }) => (
            <ClientPaged
              label="Operations"
              id={(it) => it.id}
              columns={OPERATION_COLUMNS}
              empty={empty}
              rows={works.filter((it) =>
                matches(q, kindWord(it.kind), it.step, it.error, it.id, it.subject, it.request_id),
              )}
            />
          )}
        </When>
      </div>
    </Page>
  );
}

export function OperationPage({ id }: { id: string }) {
  const loaded = useGet<{ work: Operation; journal: JournalLine[] }>(cell("operation", { id }), OPERATION_TOPICS);
  const operation = loaded.value?.work;
  usePolling(loaded, attempts(operation && [operation]));
  const frame = { within: ["Operations", "/operations"] as [string, string], command: `mainstay operation show ${id}` };
  if (loaded.error?.status === 422) {
    return (
      <Page title="This operation has ended" {...frame}>
        <p class="note">
          Its journal has been deleted. The result is in its server's history, and under <a href="/events">Events</a>.
        </p>
      </Page>
    );
  }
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
                facts={[
                  ["Resource", <Subject key="of" of={it} />],
                  ["Step", stepOf(it)],
                  ["Abort reason", it.abort],
                  ["Accepted", <Ago key="at" at={it.accepted_us} />],
                  ["Coordinator", it.owner + (it.taken_from && `, taken over from ${it.taken_from}`)],
                  [
                    "Request",
                    it.request_id && (
                      <a key="request" href={`/requests/${it.request_id}`}>
                        <code>{it.request_id}</code>
                      </a>
                    ),
                  ],
                ]}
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
                  { name: "After", kind: "number", cell: (line) => span(Math.max(line.at_us - it.accepted_us, 0)) },
                ]}
              />
            </Section>
          </>
        )}
      </When>
    </Page>
  );
}
