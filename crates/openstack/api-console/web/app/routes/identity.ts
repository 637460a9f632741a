// The operator's pages of projects, users, roles and flavors.

import type { Routes } from "../lib/sections";
import { FlavorPage, Flavors } from "../pages/flavors";
import { ProjectPage, Projects } from "../pages/identity/projects";
import { RolePage, Roles } from "../pages/identity/roles";
import { UserPage, Users } from "../pages/identity/users";

export const IDENTITY: Routes = {
  projects: [Projects, ProjectPage],
  users: [Users, UserPage],
  roles: [Roles, RolePage],
  flavors: [Flavors, FlavorPage],
};
