// The first page: what needs somebody, and what is under way.

import type { ComponentChildren } from "preact";
import { OF_NODES, OF_OPERATIONS, type Status } from "../lib/cell";
import { cell, compute, post } from "../lib/http";
import { type Loaded, useGet, useUnstored } from "../lib/load";
import type { Server } from "../lib/openstack";
import { isOperator, mayChange } from "../lib/session";
import { capital, count, number, plainly } from "../lib/words";
import { JobButton } from "../parts/jobs";
import { amountsOf, byConcern, NODE_COLUMNS, useNodes } from "../parts/nodes";
import { Empty, Page, Problem, Section, Sentence, When } from "../parts/page";
import { Meters, useQuota } from "../parts/quota";
import { Table } from "../parts/table";
import { Ago, share, type Tone } from "../parts/values";
import { OPERATION_COLUMNS, useOperations } from "./operations";
import { serverColumns } from "./servers";

const FEW = 6;

export const Now = () => (isOperator() ? <OfCell /> : <OfProject />);

type Concern = [key: string, tone: Tone, text: ComponentChildren];

function useServersIn(status: string): Loaded<{ servers: Server[] }> {
  return useGet(compute("servers/detail", { status, limit: FEW + 1, all_tenants: isOperator() }), ["server"]);
}

function concernsOf(servers: Server[] = [], tone: Tone, say: (server: Server) => string): Concern[] {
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
      <a href={`/servers?status=${server.status}`}>More such servers</a>
    ),
  ]);
}

const failure = (server: Server) => `has failed: ${plainly(server.fault?.message ?? "no reason is known")}`;

function NeedsYou({ concerns, from }: { concerns: Concern[]; from: Loaded<unknown>[] }) {
  const isKnown = from.every(({ value }) => value !== undefined);
  return (
    <Section title="Needs you">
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
            <li class="good">Nothing. All is as it should be.</li>
          </ul>
        ) : (
          <p class="empty waiting">Loading…</p>
        ))}
    </Section>
  );
}

function OfProject() {
  const [failed, resized, quota] = [useServersIn("ERROR"), useServersIn("VERIFY_RESIZE"), useQuota()];
  const newest = useGet<{ servers: Server[] }>(compute("servers/detail", { limit: FEW }), ["server", "floating IP"]);
  const tight = Object.values(quota.value ?? {}).filter((amount) => share(amount) >= 0.9);
  const concerns = [
    ...concernsOf(failed.value?.servers, "bad", failure),
    ...concernsOf(resized.value?.servers, "warn", () => "was resized. Confirm that, or revert it."),
    ...tight.map(
      ({ name, used, limit, shown = number }): Concern => [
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
      title="Now"
      command="openstack server list --status ERROR; openstack quota show --usage"
      actions={
        mayChange() && (
          <a class="button primary" href="/servers/new">
            New server
          </a>
        )
      }
    >
      <NeedsYou concerns={concerns} from={[failed, resized, quota]} />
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

function OfCell() {
  const status = useGet<Status>(cell("status"), [...OF_NODES, ...OF_OPERATIONS]);
  const [nodes, operations, failed] = [useNodes(), useOperations(), useServersIn("ERROR")];
  const failing = operations.value?.works.filter((it) => it.failures).length ?? 0;
  const { troubles = [], last_audit: audit } = status.value ?? {};
  useUnstored(status, troubles.join());
  const concerns = [
    ...troubles.slice(0, 2 * FEW).map((text): Concern => [text, "bad", <Sentence key={text} text={text} />]),
    ...(troubles.length > 2 * FEW
      ? [
          [
            "more",
            "bad",
            <Sentence key="more" text={`And ${number(troubles.length - 2 * FEW)} more: \`mainstay status\``} />,
          ] as Concern,
        ]
      : []),
    ...(audit?.findings ?? []).map(
      ({ about, text, next }): Concern => [
        about + text,
        "bad",
        <Sentence key={about} text={`Audit: ${about}: ${text}. ${capital(next)}`} />,
      ],
    ),
    ...concernsOf(failed.value?.servers, "warn", failure),
  ];
  const holdAudit = {
    label: "Audit now",
    command: () => "mainstay audit",
    run: () => post(cell("audit")).then(status.reload),
    done: "The audit is done.",
  };
  return (
    <Page title="Now" command="mainstay status" actions={<JobButton job={holdAudit} />}>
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
                  {audit.silent > 0 && `, ${count(audit.silent, "node")} silent`}
                </>
              ) : (
                "since the coordinator started"
              )}
            </small>
          </div>
        </div>
      )}
      <NeedsYou concerns={concerns} from={[status, failed]} />
      <Section title="Under way" actions={<a href="/operations">All operations</a>}>
        <When loaded={operations}>
          {({ works }) => (
            <Table
              label="Oldest operations"
              rows={works.slice(0, FEW)}
              id={(it) => it.id}
              columns={OPERATION_COLUMNS}
              empty="Nothing is under way."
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
                  label="Nodes that are away or fullest"
                  rows={byConcern(all).slice(0, FEW)}
                  id={(it) => it.name}
                  question={`${all.length > FEW && Date.now()}`}
                  columns={NODE_COLUMNS}
                  empty=""
                />
              </>
            ) : (
              <Empty>
                No node has joined yet. <code>mainstay token create</code> lets one in.
              </Empty>
            )
          }
        </When>
      </Section>
    </Page>
  );
}
