// The operator's pages of the cell.

import type { Routes } from "../lib/sections";
import { Capacity } from "../pages/capacity";
import { NodePage } from "../pages/node";
import { Nodes } from "../pages/nodes";
import { OperationPage, Operations } from "../pages/operations";
import { Pools } from "../pages/pools";
import { RequestPage } from "../pages/request";
import { Support } from "../pages/support";
import { Throttling } from "../pages/throttling";
import { Upgrade } from "../pages/upgrade";
import { Redirect } from "../parts/page";

export const CELL: Routes = {
  nodes: [Nodes, NodePage],
  pools: [Pools],
  upgrade: [Upgrade],
  throttling: [Throttling],
  support: [Support],
  capacity: [Capacity],
  // compatibility: the released URL of the capacity page.
  room: [() => <Redirect to={`/capacity${location.search}`} />],
  operations: [Operations, OperationPage],
  requests: [undefined, RequestPage],
};
