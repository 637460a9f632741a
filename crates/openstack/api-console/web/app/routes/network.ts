// The pages of networking.

import type { Routes } from "../lib/sections";
import { NetworkPage } from "../pages/network";
import { Networks } from "../pages/networks";

export const NETWORK: Routes = {
  networks: [Networks, NetworkPage],
};
