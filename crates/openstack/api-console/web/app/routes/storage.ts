// The pages of block storage.

import type { Routes } from "../lib/sections";
import { Backups, copyPage, Snapshots } from "../pages/storage/copies";
import { Schedules } from "../pages/storage/schedules";
import { AllServerBackups } from "../pages/storage/server-backups";
import { VolumePage } from "../pages/storage/volume";
import { Volumes } from "../pages/volumes";

export const STORAGE: Routes = {
  volumes: [Volumes, VolumePage],
  snapshots: [Snapshots, copyPage("snapshot")],
  backups: [Backups, copyPage("backup")],
  "backups/servers": [AllServerBackups],
  "backups/schedules": [Schedules],
};
