// The list of volumes.

import type { Volume } from "../lib/openstack";
import { CREATED, nameColumn, projectColumn, relatedColumn, STATUS } from "../parts/columns";
import { ListPage } from "../parts/list";
import type { Columns } from "../parts/table";
import { SIZE } from "./storage/parts";
import { newVolume, volumeJobs } from "./storage/volume-jobs";

export { volumeJobs };

/** The columns for all volumes, or for those of one server. */
export const volumeColumns = (server?: string): Columns<Volume> => [
  nameColumn("volume"),
  STATUS,
  server
    ? { name: "Device", kind: "wide", cell: (it) => <code>{it.attachments[0]?.device}</code> }
    : relatedColumn<Volume>("Server", "server", (it) => it.attachments[0]?.server_id),
  !server && projectColumn(),
  SIZE,
  CREATED,
];

export const Volumes = () => (
  <ListPage<Volume>
    kind="volume"
    columns={volumeColumns()}
    jobs={volumeJobs}
    create={newVolume()}
    filters={[
      { name: "status", label: "Status", options: { available: "Available", "in-use": "In use", error: "Error" } },
    ]}
    empty="There are no volumes yet. A volume is a disk that outlives its server."
  />
);
