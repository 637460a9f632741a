// What the cell adds to the compute API's view of a server: the actions that its state refuses, and its protection.

import type { Server } from "./openstack";
import { isOperator, me } from "./session";

/** Rows of the state table. */
export type ActionName =
  | "start"
  | "stop"
  | "reboot"
  | "hard reboot"
  | "pause"
  | "unpause"
  | "suspend"
  | "resume"
  | "unrescue"
  | "shelve"
  | "unshelve"
  | "rebuild, roll back"
  | "resize"
  | "confirm a resize"
  | "revert a resize"
  | "migrate live"
  | "create an image"
  | "create a backup"
  | "take a snapshot"
  | "eject the image"
  | "attach a volume"
  | "detach a volume"
  | "attach a NIC"
  | "detach a NIC"
  | "delete";

export type Improvement = "schedule-backups" | "back-up" | "move-disks" | "set-up-storage" | "set-up-backups";

export interface Protection {
  survives_host: boolean;
  last_backup_us: number | null;
  offsite_backup_us: number | null;
  is_scheduled: boolean;
  improvement: Improvement | null;
}

export interface ServerFacts {
  refusals: Partial<Record<ActionName, string>>;
  protection: Protection | null;
  prefers_screen: boolean;
  has_iso_image: boolean;
}

/** The change topics of the facts, beside the server's own. */
export const FACT_TOPICS = ["image", "backup schedule", "copy outside the site", "attachment of a volume", "volume"];

export const factsOf = (server: Server): Partial<ServerFacts> => server["mainstay:console"] ?? {};

export const refusalOfLock = (server: Server) =>
  server.locked && !isOperator() ? "The server is locked. Unlock it first." : undefined;

/** Why the server does not accept the action now, if it does not. */
export const refusalOf = (server: Server, action: ActionName) =>
  refusalOfLock(server) ?? factsOf(server).refusals?.[action];

/** The same for an action that first creates a volume, which belongs to the user's own project. */
export const refusalOfNewVolume = (server: Server) =>
  server.tenant_id === me().project?.id
    ? refusalOf(server, "attach a volume")
    : "This creates a volume, so it needs a login in the server's project.";
