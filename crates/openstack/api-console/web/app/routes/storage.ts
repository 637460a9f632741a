// The pages of block storage.

import { copyPage } from "../pages/storage/copies";

export { Backups, Snapshots } from "../pages/storage/copies";
export { Schedules } from "../pages/storage/schedules";
export { AllServerBackups } from "../pages/storage/server-backups";
export { VolumePage } from "../pages/storage/volume";
export { Volumes } from "../pages/volumes";
export const SnapshotPage = copyPage("snapshot");
export const BackupPage = copyPage("backup");
