// Nodes: their status, allocation and load.

import { type CellNode, NODE_TOPICS } from "../lib/cell";
import { bytes, gib, mib, number } from "../lib/format";
import { cell, get } from "../lib/http";
import { useFetch } from "../lib/load";
import { nameColumn } from "./columns";
import type { NodeLoad } from "./graph";
import type { Column } from "./table";
import { type Amount, Meter, State, share } from "./values";

const CLASSES = [
  ["VCPU", "vCPUs", number],
  ["MEMORY_MB", "Memory", mib],
  ["DISK_GB", "Disk", gib],
] as const;

type Loads = Map<string, NodeLoad>;

export const NO_NODES = (
  <>
    No node has joined yet. Create a join token with <code>mainstay token create</code>.
  </>
);

/** A removed node has no endpoint. It is listed while it has servers. */
export const useNodes = () =>
  useFetch("nodes", NODE_TOPICS, async () => ({
    nodes: (await get<{ nodes: CellNode[] }>(cell("nodes"))).nodes.filter((it) => it.endpoint || it.servers),
  }));

export const sum = <T,>(all: T[], of: (it: T) => number) => all.reduce((total, it) => total + of(it), 0);

/** The total allocation and capacity of these nodes. */
export const amountsOf = (nodes: CellNode[]): Amount[] =>
  CLASSES.map(([kind, name, shown]) => {
    const all = nodes.flatMap((node) => node.amounts.filter((it) => it.class === kind));
    return { name, shown, used: sum(all, (it) => it.used), limit: sum(all, (it) => it.capacity) };
  });

/** Down and disabled nodes first, then those with the highest load or allocation. */
export function byUrgency(nodes: CellNode[], loads: Loads): CellNode[] {
  const urgency = (node: CellNode) =>
    (node.up ? (nodeStatus(node) === "up" ? 0 : 2) : 4) +
    Math.max((loads.get(node.name)?.cpu ?? 0) / 100, ...amountsOf([node]).map(share));
  const weighed = nodes.map((node) => ({ node, urgency: urgency(node) }));
  return weighed.sort((one, other) => other.urgency - one.urgency).map(({ node }) => node);
}

export const isDrained = (node: CellNode) => node.disabled === "drained";

export function nodeStatus(node: CellNode): string {
  if (!node.endpoint) return "removed";
  if (!node.up) return { left: "stopped", dead: "down", "": "down" }[node.status] ?? node.status;
  if (isDrained(node)) return node.servers ? "partly drained" : "drained";
  return node.disabled ? "disabled" : node.self_check_failure ? "check failed" : "up";
}

export const NodeState = ({ node }: { node: CellNode }) => (
  <State
    state={nodeStatus(node)}
    tone={!node.up || node.self_check_failure ? "bad" : node.disabled ? "warn" : "good"}
  />
);

/** With `loads`, the current load is shown too. `more` follows the status. */
export function nodeColumns(loads?: Loads, more: Column<CellNode>[] = []): Column<CellNode>[] {
  const allocation = ([, name]: (typeof CLASSES)[number], at: number): Column<CellNode> => ({
    name,
    kind: at ? "wider" : "wide",
    sort: (node) => share(amountsOf([node])[at] as Amount),
    cell: (node) => <Meter amount={amountsOf([node])[at] as Amount} />,
  });
  const load = (name: string, of: (load: NodeLoad) => number, shown: (value: number) => string): Column<CellNode> => {
    const value = (node: CellNode) => [loads?.get(node.name)].map((it) => (it ? of(it) : -1))[0] ?? -1;
    return { name, kind: "number wide", sort: value, cell: (node) => (value(node) < 0 ? "–" : shown(value(node))) };
  };
  return [
    nameColumn("node"),
    { name: "Status", sort: nodeStatus, cell: (node) => <NodeState node={node} /> },
    ...more,
    { name: "Servers", kind: "number", sort: "servers", cell: (node) => number(node.servers) },
    ...CLASSES.map(allocation),
    ...(loads ? [load("CPU load", (it) => it.cpu, percent), load("Memory used", (it) => it.memory, bytes)] : []),
  ];
}

export const percent = (value: number) => `${Math.round(value)}%`;
