// The pages of load balancers.

export { Balancers } from "../pages/balancers/list";
export { BalancerPage } from "../pages/balancers/page";
