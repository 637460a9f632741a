// The pages of networking.

export { FloatingIps } from "../pages/networks/floating-ips";
export { NetworkPage, Networks } from "../pages/networks/networks";
export { Reachability } from "../pages/networks/reach";
export { RouterPage, Routers } from "../pages/networks/routers";
export { SecurityGroupPage, SecurityGroups } from "../pages/networks/security-groups";
export { TopologyPage } from "../pages/networks/topology";
