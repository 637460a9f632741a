// The overview page: alerts and running operations.

import type { ComponentChildren } from "preact";
import { NODE_TOPICS, OPERATION_TOPICS, type Status } from "../lib/cell";
import { capital, count, formatReason, number } from "../lib/format";
import { cell, compute, post } from "../lib/http";
import { type LoadState, useGet, usePolling } from "../lib/load";
import type { Server } from "../lib/openstack";
import { isOperator, mayChange } from "../lib/session";
import { JobButton } from "../parts/jobs";
import { amountsOf, byUrgency, NODE_COLUMNS, useNodes } from "../parts/nodes";
import { Empty, Message, Page, Problem, Section, When } from "../parts/page";
import { Meters, useQuota } from "../parts/quota";
import { Table } from "../parts/table";
import { Ago, share, type Tone } from "../parts/values";
import { OPERATION_COLUMNS, useOperations } from "./operations";
import { serverColumns } from "./servers";

const FEW = 6;

export const Overview = () => (isOperator() ? <CellOverview /> : <ProjectOverview />);

type Alert = [key: string, tone: Tone, text: ComponentChildren];

function useServersIn(status: string): LoadState<{ servers: Server[] }> {
  return useGet(compute("servers/detail", { status, limit: FEW + 1, all_tenants: isOperator() }), ["server"]);
}

function alertsOf(servers: Server[] = [], tone: Tone, say: (server: Server) => string): Alert[] {
  return servers.map((server, at) => [
    server.id,
    tone,
    at < FEW ? (
      <>
        <a href={`/servers/${server.id}`}>
          <bdi>{server.name}</bdi>
        </a>{" "}
        <bdi>{say(server)}</bdi>
      </>
    ) : (
      <a href={`/servers?status=${server.status}`}>More servers in this state</a>
    ),
  ]);
}

const failure = (server: Server) => `has failed: ${formatReason(server.fault?.message ?? "unknown reason")}`;

function Alerts({ concerns, from }: { concerns: Alert[]; from: LoadState<unknown>[] }) {
  const isKnown = from.every(({ value }) => value !== undefined);
  return (
    <Section title="Alerts">
      <Problem error={from.find(({ error }) => error)?.error} />
      {concerns.length > 0 && (
        <ul class="concerns">
          {concerns.map(([key, tone, text]) => (
            <li key={key} class={tone}>
              {text}
            </li>
          ))}
        </ul>
      )}
      {!concerns.length &&
        (isKnown ? (
          <ul class="concerns">
            <li class="good">No alerts.</li>
          </ul>
        ) : (
          <p class="empty waiting">Loading…</p>
        ))}
    </Section>
  );
}

function ProjectOverview() {
  const [failed, resized, quota] = [useServersIn("ERROR"), useServersIn("VERIFY_RESIZE"), useQuota()];
  const newest = useGet<{ servers: Server[] }>(compute("servers/detail", { limit: FEW }), ["server", "floating IP"]);
  const tight = Object.values(quota.value ?? {}).filter((amount) => share(amount) >= 0.9);
  const concerns = [
    ...alertsOf(failed.value?.servers, "bad", failure),
    ...alertsOf(resized.value?.servers, "warn", () => "was resized. Confirm or revert the resize."),
    ...tight.map(
      ({ name, used, limit, shown = number }): Alert => [
        name,
        "warn",
        <>
          {name}: {shown(used)} of {shown(limit)} are in use. Delete some, or ask an administrator for more.
        </>,
      ],
    ),
  ];
  return (
    <Page
      title="Overview"
      command="openstack server list --status ERROR; openstack quota show --usage"
      actions={
        mayChange() && (
          <a class="button primary" href="/servers/new">
            New server
          </a>
        )
      }
    >
      <Alerts concerns={concerns} from={[failed, resized, quota]} />
      <Section title="In use" actions={<a href="/project">All quotas</a>}>
        <When loaded={quota}>{(it) => <Meters amounts={[it.instances, it.cores, it.ram, it.gigabytes]} />}</When>
      </Section>
      <Section title="Newest servers" actions={<a href="/servers">All servers</a>}>
        <When loaded={newest}>
          {({ servers }) => (
            <Table
              label="Newest servers"
              rows={servers}
              id={(it) => it.id}
              columns={serverColumns()}
              empty="This project has no servers yet."
            />
          )}
        </When>
      </Section>
    </Page>
  );
}

function Tile({
  name,
  to,
  figure,
  children,
}: {
  name: string;
  to: string;
  figure: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <a class="card tile" href={to}>
      <span>{name}</span>
      <strong>{figure}</strong>
      <small>{children}</small>
    </a>
  );
}

function CellOverview() {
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
        <Message key={about} text={`Audit: ${about}: ${text}. ${capital(next)}`} />,
      ],
    ),
    ...alertsOf(failed.value?.servers, "warn", failure),
  ];
  const auditJob = {
    label: "Audit now",
    command: () => "mainstay audit",
    run: () => post(cell("audit")).then(status.reload),
    done: "The audit is done.",
  };
  return (
    <Page title="Overview" command="mainstay status" actions={<JobButton job={auditJob} />}>
      {status.value && (
        <div class="tiles">
          <Tile name="Servers" to="/servers" figure={number(status.value.servers)}>
            in all projects
          </Tile>
          <Tile name="Nodes up" to="/room" figure={number(status.value.nodes_up)}>
            of {number(status.value.nodes)}
          </Tile>
          <Tile
            name="Operations"
            to="/operations"
            figure={number(operations.value?.works.length ?? status.value.works)}
          >
            {failing ? `${number(failing)} failing` : "in flight"}
          </Tile>
          <div class="card tile">
            <span>Last audit</span>
            <strong>
              {audit ? (audit.found ? count(audit.found, "finding") : audit.silent ? "Partial" : "Clean") : "None"}
            </strong>
            <small>
              {audit ? (
                <>
                  <Ago at={audit.at_us} />
                  {audit.silent > 0 && `, ${count(audit.silent, "node")} not responding`}
                </>
              ) : (
                "since the coordinator started"
              )}
            </small>
          </div>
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
              empty="No operations are running."
            />
          )}
        </When>
      </Section>
      <Section title="Nodes" actions={<a href="/room">All nodes</a>}>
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
