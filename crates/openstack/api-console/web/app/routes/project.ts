// The pages of the current project.

export { AuditLog } from "../pages/audit";
export { RecentlyDeleted } from "../pages/deleted";
export { Events } from "../pages/events";
export { Project } from "../pages/project";
export { Secrets } from "../pages/secrets";
export { CellUsage } from "../pages/usage";
