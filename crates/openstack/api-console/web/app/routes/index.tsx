// The routing table. The pages of an area load when the first of them is opened. `lib/sections.ts` has the menu.

import { type Routes, routes } from "../lib/sections";
import { Overview } from "../pages/overview";
import { SearchPage } from "../pages/search";
import { Redirect } from "../parts/page";
import { lazily } from "./lazily";

const compute = lazily(() => import("./compute"));
const storage = lazily(() => import("./storage"));
const network = lazily(() => import("./network"));
const balancers = lazily(() => import("./balancers"));
const project = lazily(() => import("./project"));
const cell = lazily(() => import("./cell"));
const identity = lazily(() => import("./identity"));
const account = lazily(() => import("../pages/account"));
const manual = lazily(() => import("../pages/manual"));

const TABLE: Routes = {
  "": [Overview],
  search: [SearchPage],
  account: [account("AccountPage")],
  manual: [manual("Manual")],
  servers: [compute("Servers"), compute("ServerPage")],
  "servers/new": [compute("NewServer")],
  "servers/install": [compute("InstallServer")],
  images: [compute("Images"), compute("ImagePage")],
  volumes: [storage("Volumes"), storage("VolumePage")],
  snapshots: [storage("Snapshots"), storage("SnapshotPage")],
  backups: [storage("Backups"), storage("BackupPage")],
  "backups/servers": [storage("AllServerBackups")],
  "backups/schedules": [storage("Schedules")],
  topology: [network("TopologyPage")],
  networks: [network("Networks"), network("NetworkPage")],
  "networks/reachability": [network("Reachability")],
  routers: [network("Routers"), network("RouterPage")],
  "floating-ips": [network("FloatingIps")],
  "security-groups": [network("SecurityGroups"), network("SecurityGroupPage")],
  "load-balancers": [balancers("Balancers"), balancers("BalancerPage")],
  project: [project("Project"), project("Project")],
  secrets: [project("Secrets")],
  deleted: [project("RecentlyDeleted")],
  audit: [project("AuditLog")],
  usage: [project("CellUsage")],
  events: [project("Events")],
  nodes: [cell("Nodes"), cell("NodePage")],
  pools: [cell("Pools")],
  disks: [cell("Disks")],
  setup: [lazily(() => import("../pages/setup"))("Setup")],
  control: [cell("ControlPlane")],
  history: [cell("TaskHistory")],
  upgrade: [cell("Upgrade")],
  throttling: [cell("Throttling")],
  support: [cell("Support")],
  capacity: [cell("Capacity")],
  failover: [cell("Failover")],
  // compatibility: the released URL of the capacity page.
  room: [() => <Redirect to={`/capacity${location.search}`} />],
  operations: [cell("Operations"), cell("OperationPage")],
  requests: [undefined, cell("RequestPage")],
  projects: [identity("Projects"), identity("ProjectPage")],
  users: [identity("Users"), identity("UserPage")],
  roles: [identity("Roles"), identity("RolePage")],
  logins: [identity("Logins")],
  flavors: [identity("Flavors"), identity("FlavorPage")],
};

for (const [key, pages] of Object.entries(TABLE)) routes.set(key, pages);
