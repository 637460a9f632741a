// The pages of the current project.

import type { Routes } from "../lib/sections";
import { Events } from "../pages/events";
import { Project } from "../pages/project";

export const PROJECT: Routes = {
  project: [Project],
  events: [Events],
};
