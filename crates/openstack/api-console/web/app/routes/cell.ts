// The operator's pages of the cell.

export { Capacity } from "../pages/capacity";
export { ControlPlane } from "../pages/control-plane";
export { Disks } from "../pages/disks";
export { Failover } from "../pages/failover";
export { NodePage } from "../pages/node";
export { Nodes } from "../pages/nodes";
export { OperationPage, Operations } from "../pages/operations";
export { Pools } from "../pages/pools";
export { RequestPage } from "../pages/request";
export { Support } from "../pages/support";
export { TaskHistory } from "../pages/task-history";
export { Throttling } from "../pages/throttling";
export { Upgrade } from "../pages/upgrade";
