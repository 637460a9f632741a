// The state of the cell's checklist.

import { cell } from "./http";
import { useGet } from "./load";

/** The items' labels, in their order. */
export const CHECKLIST = {
  hosts: "Hosts",
  lan: "LAN",
  storage: "Storage",
  backups: "Backups",
  image: "Image",
  project: "Project",
  logins: "Logins",
  alerts: "Alerts",
};
export type Item = keyof typeof CHECKLIST;

export interface Checklist {
  /** Zero: the cell does not run from the package. */
  control_hosts: number;
  has_managed_pool: boolean;
  done: Item[];
}

const TOPICS = [
  "host",
  "network",
  "configuration value",
  "backup policies of the cell",
  "image",
  "project",
  "operator role",
  "identity provider",
  "domain configuration",
];

export const useChecklist = () => useGet<Checklist>(cell("setup"), TOPICS);
