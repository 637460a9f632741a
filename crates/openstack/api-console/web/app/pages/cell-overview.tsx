// The operator's overview of the cell.

import { NODE_TOPICS, OPERATION_TOPICS, type Status } from "../lib/cell";
import { capital, count, number } from "../lib/format";
import { cell, post } from "../lib/http";
import { useGet, usePolling } from "../lib/load";
import { type Alert, Alerts, alertsOf, FEW, failure, useServersIn } from "../parts/alerts";
import { JobButton } from "../parts/jobs";
import { Message } from "../parts/message";
import { amountsOf, byUrgency, NODE_COLUMNS, useNodes } from "../parts/nodes";
import { Empty, Page, Section, Tile, When } from "../parts/page";
import { Meters } from "../parts/quota";
import { Table } from "../parts/table";
import { Ago } from "../parts/values";
import { OPERATION_COLUMNS, operationJobs, useOperations } from "./operations";

export function CellOverview() {
  const status = useGet<Status>(cell("status"), [...NODE_TOPICS, ...OPERATION_TOPICS]);
  const [nodes, operations, failed] = [useNodes(), useOperations(), useServersIn("ERROR")];
  const failing = operations.value?.works.filter((it) => it.failures).length ?? 0;
  const { troubles: problems = [], last_audit: audit } = status.value ?? {};
  usePolling(status, problems.join());
  const concerns = [
    ...problems.slice(0, 2 * FEW).map((text): Alert => [text, "bad", <Message key={text} text={text} />]),
    ...(problems.length > 2 * FEW
      ? [
          [
            "more",
            "bad",
            <Message key="more" text={`And ${number(problems.length - 2 * FEW)} more: \`mainstay status\``} />,
          ] as Alert,
        ]
      : []),
    ...(audit?.findings ?? []).map(
      ({ about, text, next }): Alert => [
        about + text,
        "bad",
        <Message key={about} text={`Consistency check: ${about}: ${text}. ${capital(next)}`} />,
      ],
    ),
    ...alertsOf(failed.value?.servers, "warn", failure),
  ];
  const auditJob = {
    label: "Check consistency",
    command: () => "mainstay audit",
    run: () => post(cell("audit")).then(status.reload),
    done: "The consistency check is done.",
  };
  return (
    <Page title="Overview" command="mainstay status" actions={<JobButton job={auditJob} />}>
      {status.value && (
        <div class="tiles">
          <Tile name="Servers" to="/servers" figure={number(status.value.servers)}>
            in all projects
          </Tile>
          <Tile name="Nodes up" to="/capacity" figure={number(status.value.nodes_up)}>
            of {number(status.value.nodes)}
          </Tile>
          <Tile
            name="Operations"
            to="/operations"
            figure={number(operations.value?.works.length ?? status.value.works)}
          >
            {failing ? `${number(failing)} failing` : "running"}
          </Tile>
          <Tile
            name="Consistency check"
            figure={
              audit ? (audit.found ? count(audit.found, "finding") : audit.silent ? "Partial" : "Clean") : "Not run"
            }
          >
            {audit ? (
              <>
                <Ago at={audit.at_us} />
                {audit.silent > 0 && `, ${count(audit.silent, "node")} not responding`}
              </>
            ) : (
              "since the coordinator started"
            )}
          </Tile>
        </div>
      )}
      <Alerts concerns={concerns} from={[status, failed]} />
      <Section title="Running operations" actions={<a href="/operations">All operations</a>}>
        <When loaded={operations}>
          {({ works }) => (
            <Table
              label="Oldest operations"
              rows={works.slice(0, FEW)}
              id={(it) => it.id}
              columns={OPERATION_COLUMNS}
              jobs={operationJobs}
              name={(it) => it.kind}
              noun="operation"
              empty="No operations are running."
            />
          )}
        </When>
      </Section>
      <Section title="Nodes" actions={<a href="/capacity">All nodes</a>}>
        <When loaded={nodes}>
          {({ nodes: all }) =>
            all.length ? (
              <>
                <Meters amounts={amountsOf(all)} />
                <Table
                  label="Unreachable or fullest nodes"
                  rows={byUrgency(all).slice(0, FEW)}
                  id={(it) => it.name}
                  queryKey={`${all.length > FEW && Date.now()}`}
                  columns={NODE_COLUMNS}
                  empty=""
                />
              </>
            ) : (
              <Empty>
                No node has joined yet. Create a join token with <code>mainstay token create</code>.
              </Empty>
            )
          }
        </When>
      </Section>
    </Page>
  );
}
