// The layout of the topology: a tree of external networks, their routers and their networks. It is a pure function.
// On a wide page the levels are columns. On a narrow one they are indented rows.

import type { Router } from "../../lib/openstack";
import type { Segment, Topology } from "./topology-data";

/** These sizes match `style/topology.css`. */
const HEAD = 56;
const MEMBER = 56;
const MEMBER_WIDTH = 240;
const FOOT = 28;
const GAP = 16;
const COLUMN = 216;
const COLUMN_GAP = 44;
const INDENT = 16;
const WIDE_FROM = 800;

export interface Box {
  item: Segment | Router;
  x: number;
  y: number;
  width: number;
  height: number;
  /** The columns of its members. */
  columns: number;
  /** The routers of a network, or the external network of a router. */
  parents: (Segment | Router)[];
}

export const isNetwork = (item: Segment | Router): item is Segment => "members" in item;

export function layOut({ networks, routers }: Topology, total: number) {
  const [isWide, boxes] = [total >= WIDE_FROM, new Map<Segment | Router, Box>()];
  const all = [...networks.filter((it) => it["router:external"]), ...routers, ...networks];
  const parentsOf = (item: Segment | Router) =>
    isNetwork(item)
      ? routers.filter(({ id }) => item.routers.includes(id))
      : networks.filter(({ id }) => id === item.external_gateway_info?.network_id);
  // Networks with several routers need a margin for the additional links.
  const margin = !isWide && networks.some((it) => it.routers.length > 1) ? INDENT : 0;
  const firstLevel = networks.some((it) => it["router:external"]) ? 0 : routers.length ? 1 : 2;

  /** Adds the item and its descendants from `y` down, and returns the next free `y`. */
  function add(item: Segment | Router, depth: number, y: number): number {
    const level = isNetwork(item) ? (item["router:external"] ? 0 : 2) : 1;
    const x = isWide ? (level - firstLevel) * (COLUMN + COLUMN_GAP) : depth * INDENT;
    const width = isWide && level < 2 ? COLUMN : total - x - margin;
    const columns = Math.max(1, Math.floor(width / MEMBER_WIDTH));
    const rows = isNetwork(item) ? Math.ceil((item.members.length + item.balancers.length) / columns) : 0;
    const height = HEAD + rows * MEMBER + (rows ? 4 : 0) + (isNetwork(item) && item.hidden ? FOOT : 0);
    boxes.set(item, { item, x, y, width, height, columns, parents: parentsOf(item) });
    let next = isWide ? y : y + height + GAP;
    for (const child of all) {
      if (!boxes.has(child) && parentsOf(child).some((it) => it === item)) next = add(child, depth + 1, next);
    }
    return Math.max(next, y + height + GAP);
  }
  let bottom = 0;
  for (const item of all) if (!boxes.has(item)) bottom = add(item, 0, bottom);

  const order = [...boxes.values()];
  const links = order.flatMap((to) => {
    const sources = order.filter(({ item }) => to.parents.includes(item));
    return sources.map((from, at) => {
      const [start, end, right] = [from.y + HEAD / 2, to.y + HEAD / 2, from.x + from.width];
      if (isWide)
        return `M${right} ${start}C${right + COLUMN_GAP * 0.6} ${start} ${to.x - COLUMN_GAP * 0.6} ${end} ${to.x} ${end}`;
      if (!at) return `M${from.x + INDENT / 2} ${from.y + from.height}V${end - 6}q0 6 6 6H${to.x}`;
      return `M${right} ${start}h${INDENT - 4 - (at % 3) * 3}V${end}H${right}`;
    });
  });
  return { boxes: order, links, height: Math.max(0, bottom - GAP) };
}
