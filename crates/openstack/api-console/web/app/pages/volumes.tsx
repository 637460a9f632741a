// Volumes and their attachments.

import * as choices from "../lib/choices";
import { cli, gib } from "../lib/format";
import { compute, post, remove, volume } from "../lib/http";
import { ownerOf, titleOf } from "../lib/kinds";
import type { Volume } from "../lib/openstack";
import { CREATED, nameColumn, projectColumn, relatedColumn, STATUS } from "../parts/columns";
import type { Offers } from "../parts/jobs";
import { ListPage } from "../parts/list";
import { creation, deletion, NAME, renaming } from "../parts/standard-jobs";
import type { Columns } from "../parts/table";

const create = creation(
  "volume",
  [NAME, { name: "size", label: "Size in GiB", kind: "number", initial: "10" }],
  ({ size }) => ({ size: Number(size) }),
  ({ size }) => ({ size }),
);

export function volumeJobs(it: Volume): Offers {
  const { id, status, size } = it;
  const [name, isFree, server] = [titleOf(it), status === "available", it.attachments[0]?.server_id];
  return [
    isFree && {
      label: "Attach",
      fields: [{ name: "server", label: "Server", choices: choices.of("server", { project_id: ownerOf(it) }) }],
      command: ({ server }) => cli("server add volume", {}, server, id),
      run: ({ server }) =>
        post(compute(`servers/${server}/os-volume_attachments`), { volumeAttachment: { volumeId: id } }),
      done: `Attaching ${name}.`,
    },
    (isFree || status === "in-use") && {
      label: "Extend",
      fields: [
        {
          name: "size",
          label: "New size in GiB",
          kind: "number",
          initial: `${size * 2}`,
          min: size + 1,
          hint: `Currently ${gib(size)}. A volume cannot shrink.`,
        },
      ],
      command: (values) => cli("volume set", values, id),
      run: (values) => post(volume(`volumes/${id}/action`), { "os-extend": { new_size: Number(values.size) } }),
      done: `Extending ${name}.`,
    },
    renaming("volume", it),
    server
      ? {
          label: "Detach",
          warning: "Unmount the volume in its server first, or recent writes may be lost.",
          command: () => cli("server remove volume", {}, server, id),
          run: () => remove(compute(`servers/${server}/os-volume_attachments/${id}`)),
          done: `Detaching ${name}.`,
        }
      : deletion("volume", it, "All data on the volume will be permanently deleted."),
  ];
}

/** The columns for all volumes, or for those of one server. */
export const volumeColumns = (server?: string): Columns<Volume> => [
  nameColumn("volume"),
  STATUS,
  server
    ? { name: "Device", kind: "wide", cell: (it) => <code>{it.attachments[0]?.device}</code> }
    : relatedColumn("Server", "server", (it) => it.attachments[0]?.server_id),
  !server && projectColumn(),
  { name: "Size", kind: "number", sort: "size", cell: (it) => gib(it.size) },
  CREATED,
];

export const Volumes = () => (
  <ListPage
    kind="volume"
    columns={volumeColumns()}
    jobs={volumeJobs}
    create={create}
    empty="There are no volumes yet. A volume is a disk that outlives its server."
  />
);
