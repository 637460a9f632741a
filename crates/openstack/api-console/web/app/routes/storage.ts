// The pages of block storage.

import type { Routes } from "../lib/sections";
import { Volumes } from "../pages/volumes";

export const STORAGE: Routes = {
  volumes: [Volumes],
};
