// The pages of load balancers.

import type { Routes } from "../lib/sections";
import { Balancers } from "../pages/balancers/list";
import { BalancerPage } from "../pages/balancers/page";

export const BALANCERS: Routes = { "load-balancers": [Balancers, BalancerPage] };
