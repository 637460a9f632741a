// The operator's pages of projects, users, roles, logins and flavors.

export { FlavorPage, Flavors } from "../pages/flavors";
export { ProjectPage, Projects } from "../pages/identity/projects";
export { RolePage, Roles } from "../pages/identity/roles";
export { UserPage, Users } from "../pages/identity/users";
export { Logins } from "../pages/logins";
