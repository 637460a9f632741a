// The pages of the current project.

import type { Routes } from "../lib/sections";
import { AuditLog } from "../pages/audit";
import { Events } from "../pages/events";
import { Project } from "../pages/project";
import { CellUsage } from "../pages/usage";

export const PROJECT: Routes = {
  project: [Project, Project],
  audit: [AuditLog],
  usage: [CellUsage],
  events: [Events],
};
