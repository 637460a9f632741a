// The operator's pages of the cell.

import type { Routes } from "../lib/sections";
import { Capacity } from "../pages/capacity";
import { OperationPage, Operations } from "../pages/operations";
import { RequestPage } from "../pages/request";
import { Redirect } from "../parts/page";

export const CELL: Routes = {
  capacity: [Capacity],
  // compatibility: the released URL of the capacity page.
  room: [() => <Redirect to={`/capacity${location.search}`} />],
  operations: [Operations, OperationPage],
  requests: [undefined, RequestPage],
};
