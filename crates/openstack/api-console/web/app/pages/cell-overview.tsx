// The operator's overview of the cell.

import { NODE_TOPICS, OPERATION_TOPICS, type Status } from "../lib/cell";
import { bytes, count, number } from "../lib/format";
import { cell, post } from "../lib/http";
import { useGet, usePolling } from "../lib/load";
import { FEW } from "../parts/alerts";
import { type NodeLoad, useNodeLoads } from "../parts/graph";
import { JobButton } from "../parts/jobs";
import { amountsOf, byUrgency, NO_NODES, nodeColumns, percent, sum, useNodes } from "../parts/nodes";
import { Empty, Page, Section, Tile, When } from "../parts/page";
import { Meters } from "../parts/quota";
import { ServerCounts } from "../parts/server-counts";
import { Table } from "../parts/table";
import { Ago } from "../parts/values";
import { Answers } from "./cell-answers";
import { ControlTiles } from "./control-plane";
import { OPERATION_COLUMNS, useOperations } from "./operations";

function Load({ loads }: { loads: NodeLoad[] }) {
  const total = (key: keyof NodeLoad) => sum(loads, (it) => it[key]);
  return loads.length ? (
    <Meters
      amounts={[
        { name: "CPU, average", used: total("cpu") / loads.length, limit: 100, shown: percent },
        { name: "Memory", used: total("memory"), limit: total("memory_bytes"), shown: bytes },
        { name: "Disk", used: total("storage"), limit: total("storage_bytes"), shown: bytes },
      ]}
    />
  ) : (
    <Empty>No measurements yet.</Empty>
  );
}

export function CellOverview() {
  const status = useGet<Status>(cell("status"), [
    ...NODE_TOPICS,
    ...OPERATION_TOPICS,
    "server",
    "copy outside the site",
  ]);
  const nodes = useNodes();
  const loads = useNodeLoads();
  const operations = useOperations();
  const [it, running] = [status.value, operations.value?.works];
  const failing = running?.filter(({ failures }) => failures).length;
  const disabled = nodes.value?.nodes.filter((node) => node.disabled).length;
  const audit = it?.last_audit;
  usePolling(status, it ? it.troubles.join() + it.limited.map(({ refused }) => refused || "").join("") : "");
  const auditJob = {
    label: "Check consistency",
    anyRole: true,
    command: () => "mainstay audit",
    run: () => post(cell("audit")),
    done: "The check is complete.",
  };
  return (
    <Page
      title="Overview"
      command="mainstay status"
      beside={
        it && (
          <small>
            <bdi>{it.cell}</bdi> · {it.release}
          </small>
        )
      }
      actions={<JobButton job={auditJob} />}
    >
      <When loaded={status}>{(known) => <Answers status={known} />}</When>
      {it && (
        <div class="tiles">
          <Tile
            name="Servers"
            to="/servers"
            figure={it.servers_down ? <span class="alarm">{number(it.servers_down)} down</span> : number(it.servers)}
          >
            {it.servers_down ? `of ${number(it.servers)}: ` : ""}
            <ServerCounts hasOutage={it.servers_down > 0} />
          </Tile>
          <Tile name="Nodes up" to="/nodes" figure={number(it.nodes_up)}>
            of {number(it.nodes)}
            {disabled ? `, ${number(disabled)} disabled` : ""}
          </Tile>
          <Tile name="Operations" to="/operations" figure={number(running?.length ?? it.works)}>
            {failing ? `${number(failing)} failing` : "running"}
          </Tile>
          <Tile
            name="Records"
            figure={
              audit
                ? audit.found
                  ? count(audit.found, "finding")
                  : audit.silent
                    ? "Partial"
                    : "Consistent"
                : "Not checked"
            }
          >
            {audit ? <Ago at={audit.at_us} /> : "since the coordinator started"}
            {audit?.silent ? `, ${count(audit.silent, "node")} not responding` : ""}
          </Tile>
        </div>
      )}
      {it && <ControlTiles status={it} to="/control" />}
      <div class="halves">
        <Section title="Allocation" actions={<a href="/capacity">Check capacity</a>}>
          <When loaded={nodes}>{(all) => <Meters amounts={amountsOf(all.nodes)} />}</When>
        </Section>
        <Section title="Current load" actions={<small>{count(loads.size, "node")}</small>}>
          <Load loads={[...loads.values()]} />
        </Section>
      </div>
      <Section title="Busiest nodes" actions={<a href="/nodes">All nodes</a>}>
        <When loaded={nodes}>
          {({ nodes: all }) => (
            <Table
              label="Busiest nodes"
              rows={byUrgency(all, loads).slice(0, FEW)}
              queryKey={`${all.length > FEW && Date.now()}`}
              columns={nodeColumns(loads)}
              empty={NO_NODES}
            />
          )}
        </When>
      </Section>
      <Section
        title="Running operations"
        actions={
          <>
            <a href="/operations">All operations</a> · <a href="/history">Task history</a>
          </>
        }
      >
        <When loaded={operations}>
          {({ works }) => (
            <Table
              label="Oldest operations"
              rows={works.slice(0, FEW)}
              columns={OPERATION_COLUMNS}
              empty="No operations are running."
            />
          )}
        </When>
      </Section>
    </Page>
  );
}
