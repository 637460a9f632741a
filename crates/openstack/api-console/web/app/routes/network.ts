// The pages of networking.

import type { Routes } from "../lib/sections";
import { FloatingIps } from "../pages/networks/floating-ips";
import { NetworkPage, Networks } from "../pages/networks/networks";
import { Reachability } from "../pages/networks/reach";
import { RouterPage, Routers } from "../pages/networks/routers";
import { SecurityGroupPage, SecurityGroups } from "../pages/networks/security-groups";
import { TopologyPage } from "../pages/networks/topology";

export const NETWORK: Routes = {
  topology: [TopologyPage],
  networks: [Networks, NetworkPage],
  "networks/reachability": [Reachability],
  routers: [Routers, RouterPage],
  "floating-ips": [FloatingIps],
  "security-groups": [SecurityGroups, SecurityGroupPage],
};
