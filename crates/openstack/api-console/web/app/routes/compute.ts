// The pages of servers and images.

export { ImagePage, Images } from "../pages/images";
export { InstallServer } from "../pages/install-server";
export { NewServer } from "../pages/new-server";
export { ServerPage } from "../pages/server";
export { Servers } from "../pages/servers";
