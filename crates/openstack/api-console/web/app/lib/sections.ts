// The console's sections: their order in the menu, their audience, and the registry of their pages.

import type { ComponentType } from "preact";
import { isOperator } from "./session";

export interface MenuEntry {
  label: string;
  /** The labels of its pages by their first path segment. Several become tabs. `src/assets.rs` lists the same segments. */
  sections: Record<string, string>;
}

const single = (section: string, label: string): MenuEntry => ({ label, sections: { [section]: label } });

const OF_THE_CELL: MenuEntry[] = [
  {
    label: "Hosts",
    sections: {
      nodes: "Nodes",
      control: "Control plane",
      capacity: "Capacity",
      failover: "Failover",
      upgrade: "Upgrade",
    },
  },
  { label: "Storage", sections: { pools: "Storage pools", disks: "Disks" } },
  {
    label: "Operations",
    sections: { operations: "Operations", history: "Task history", throttling: "Throttling", support: "Support" },
  },
  {
    label: "Identity",
    sections: { projects: "Projects", users: "Users", roles: "Roles", logins: "Logins", usage: "Usage" },
  },
  single("setup", "Set-up"),
];

/** The entries by the title of their group. */
export const MENU: Record<string, MenuEntry[]> = {
  "": [
    single("", "Overview"),
    single("servers", "Servers"),
    { label: "Images", sections: { images: "Images", flavors: "Flavors" } },
    { label: "Volumes", sections: { volumes: "Volumes", snapshots: "Snapshots" } },
    single("backups", "Backups"),
    {
      label: "Networks",
      sections: {
        networks: "Networks",
        topology: "Topology",
        routers: "Routers",
        "floating-ips": "Floating IPs",
        "security-groups": "Security groups",
      },
    },
    single("load-balancers", "Load balancers"),
    { label: "Project", sections: { project: "Quota and access", secrets: "Secrets" } },
    single("deleted", "Recently deleted"),
    { label: "Activity", sections: { audit: "Audit log", events: "Events" } },
  ],
  Cell: OF_THE_CELL,
};

const FOR_OPERATORS = OF_THE_CELL.flatMap((it) => Object.keys(it.sections)).concat("flavors", "requests");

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

export const menuEntryOf = (section: string) =>
  Object.values(MENU)
    .flat()
    .find((entry) => Object.hasOwn(entry.sections, section));

export const labelOf = (section: string) => menuEntryOf(section)?.sections[section];
