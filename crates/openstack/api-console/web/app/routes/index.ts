// The routing table. Each area lists its own pages, and `lib/sections.ts` has the menu.

import { routes } from "../lib/sections";
import { Overview } from "../pages/overview";
import { SearchPage } from "../pages/search";
import { BALANCERS } from "./balancers";
import { CELL } from "./cell";
import { COMPUTE } from "./compute";
import { IDENTITY } from "./identity";
import { NETWORK } from "./network";
import { PROJECT } from "./project";
import { STORAGE } from "./storage";

routes.set("", [Overview]);
routes.set("search", [SearchPage]);
for (const area of [COMPUTE, STORAGE, NETWORK, PROJECT, CELL, IDENTITY, BALANCERS]) {
  for (const [key, pages] of Object.entries(area)) routes.set(key, pages);
}
