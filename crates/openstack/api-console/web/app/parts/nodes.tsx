// Nodes: their status, allocation and load.

import { type CellNode, NODE_TOPICS } from "../lib/cell";
import { gib, mib, number } from "../lib/format";
import { cell, get } from "../lib/http";
import { useFetch } from "../lib/load";
import { nameColumn } from "./columns";
import type { NodeLoad } from "./graph";
import type { Column, Columns } from "./table";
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

export const percent = (value: number) => `${Math.round(value)}%`;

/** With `loads`, the current load replaces the allocation of disks. `more` follows the status. */
export function nodeColumns(loads?: Loads, more: Column<CellNode>[] = []): Columns<CellNode> {
  const allocation = (at: number, kind: "wide" | "wider" | "widest"): Column<CellNode> => ({
    name: `${CLASSES[at]?.[1]} allocated`,
    kind,
    sort: (node) => share(amountsOf([node])[at] as Amount),
    cell: (node) => <Meter amount={amountsOf([node])[at] as Amount} />,
  });
  const load = (name: string, kind: "wide" | "widest", of: (load: NodeLoad) => number): Column<CellNode> | false => {
    const value = (node: CellNode, it = loads?.get(node.name)) => (it ? of(it) || 0 : -1);
    return (
      !!loads && {
        name,
        kind: `number ${kind}`,
        sort: value,
        cell: (node) => (value(node) < 0 ? "–" : percent(value(node))),
      }
    );
  };
  return [
    nameColumn("node"),
    { name: "Status", sort: nodeStatus, cell: (node) => <NodeState node={node} /> },
    ...more,
    { name: "Servers", kind: "number", sort: "servers", cell: (node) => number(node.servers) },
    allocation(0, "wide"),
    allocation(1, loads ? "widest" : "wider"),
    !loads && allocation(2, "widest"),
    load("CPU load", "wide", (it) => it.cpu),
    load("Memory used", "widest", (it) => (100 * it.memory) / it.memory_bytes),
  ];
}
