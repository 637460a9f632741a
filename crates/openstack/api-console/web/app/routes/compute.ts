// The pages of servers and images.

import type { Routes } from "../lib/sections";
import { ImagePage, Images } from "../pages/images";
import { NewServer } from "../pages/new-server";
import { ServerPage } from "../pages/server";
import { Servers } from "../pages/servers";

export const COMPUTE: Routes = {
  servers: [Servers, ServerPage],
  "servers/new": [NewServer],
  images: [Images, ImagePage],
};
