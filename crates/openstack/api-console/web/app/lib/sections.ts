// The console's sections: their order in the menu, their audience, and the registry of their pages.

import type { ComponentType } from "preact";
import { isOperator } from "./session";

/** Menu labels by group and first path segment. `src/assets.rs` lists the same segments. */
export const MENU: Record<string, Record<string, string>> = {
  "": { "": "Overview" },
  Compute: { servers: "Servers", images: "Images", flavors: "Flavors" },
  Storage: { volumes: "Volumes", snapshots: "Snapshots", backups: "Backups", pools: "Storage pools" },
  Network: {
    topology: "Topology",
    networks: "Networks",
    routers: "Routers",
    "floating-ips": "Floating IPs",
    "security-groups": "Security groups",
    "load-balancers": "Load balancers",
  },
  Project: {
    project: "Quota and access",
    secrets: "Secrets",
    deleted: "Recently deleted",
    audit: "Audit log",
    events: "Events",
    account: "Your account",
  },
  Cell: {
    nodes: "Nodes",
    control: "Control plane",
    capacity: "Capacity",
    failover: "Failover",
    operations: "Operations",
    history: "Task history",
    usage: "Usage",
    upgrade: "Upgrade",
    throttling: "Throttling",
    support: "Support",
  },
  Identity: { projects: "Projects", users: "Users", roles: "Roles", logins: "Logins" },
};

const FOR_OPERATORS = Object.keys({ ...MENU.Cell, ...MENU.Identity }).concat("flavors", "pools", "requests");

/** The second and third path segments. Both may be empty. */
export interface RouteProps {
  id: string;
  part: string;
}
/** `preload` loads the code of a page that is loaded on demand. */
export type View = ComponentType<RouteProps> & { preload?: () => Promise<void> };

/** The pages at `/KEY` and at `/KEY/ID`. A key such as `servers/new` has precedence over an id. */
export type Routes = Record<string, [list: View | undefined, one?: View]>;

/** Filled by `routes/index.tsx`. */
export const routes = new Map<string, Routes[string]>();

export const mayOpen = (section: string) => isOperator() || !FOR_OPERATORS.includes(section);

/** The path of a section or of a resource in it, if the section exists and the user may open it. */
export const pagePath = (section: string, id = "") =>
  routes.has(section) && mayOpen(section) ? `/${section}${id && `/${encodeURIComponent(id)}`}` : undefined;

export const labelOf = (section: string) => Object.values(MENU).find((group) => group[section])?.[section];
