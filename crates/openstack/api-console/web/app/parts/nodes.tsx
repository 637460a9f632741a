// Nodes and their utilization.

import { type CellNode, NODE_TOPICS } from "../lib/cell";
import { gib, mib, number } from "../lib/format";
import { cell, withQuery } from "../lib/http";
import { useGet } from "../lib/load";
import type { Column } from "./table";
import { type Amount, Meter, State, share } from "./values";

const CLASSES = [
  ["VCPU", "vCPUs", number],
  ["MEMORY_MB", "Memory", mib],
  ["DISK_GB", "Disk", gib],
] as const;

export const useNodes = () => useGet<{ nodes: CellNode[] }>(cell("nodes"), NODE_TOPICS);

/** The total usage and capacity of these nodes. */
export function amountsOf(nodes: CellNode[]): Amount[] {
  return CLASSES.map(([kind, name, shown]) => {
    const all = nodes.flatMap((node) => node.amounts.filter((it) => it.class === kind));
    const sum = (part: "used" | "capacity") => all.reduce((total, it) => total + it[part], 0);
    return { name, shown, used: sum("used"), limit: sum("capacity") };
  });
}

/** Down and disabled nodes first, then the fullest. */
export function byUrgency(nodes: CellNode[]): CellNode[] {
  const concern = (node: CellNode) =>
    (node.up ? 0 : 4) + (node.disabled ? 2 : 0) + Math.max(...amountsOf([node]).map(share));
  const weighed = nodes.map((node) => ({ node, concern: concern(node) }));
  return weighed.sort((one, other) => other.concern - one.concern).map(({ node }) => node);
}

function NodeState({ node }: { node: CellNode }) {
  if (!node.up) return <State state={node.status || "unknown"} tone="bad" />;
  return node.disabled ? (
    <State state={node.disabled === "drained" ? "drained" : "disabled"} tone="warn" />
  ) : (
    <State state="up" />
  );
}

export const NODE_COLUMNS: Column<CellNode>[] = [
  {
    name: "Node",
    kind: "name",
    sort: "name",
    cell: ({ name }) => <a href={withQuery("/servers", { node: name })}>{name}</a>,
  },
  { name: "Status", sort: (node) => +node.up * 2 + +!node.disabled, cell: (node) => <NodeState node={node} /> },
  { name: "Servers", kind: "number", sort: "servers", cell: (node) => number(node.servers) },
  ...CLASSES.map(
    ([, name], at): Column<CellNode> => ({
      name,
      kind: at === 2 ? "wider" : "wide",
      sort: (node) => share(amountsOf([node])[at] as Amount),
      cell: (node) => <Meter amount={amountsOf([node])[at] as Amount} />,
    }),
  ),
];
