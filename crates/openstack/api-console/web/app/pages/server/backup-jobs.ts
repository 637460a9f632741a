// Taking a server's backup, and attaching one of its disks.

import { type Choices, of } from "../../lib/choices";
import { cli, dateTime, gib, micros, operatorCli } from "../../lib/format";
import { post } from "../../lib/http";
import { apiPath, getResource, titleOf } from "../../lib/kinds";
import type { Image, Server } from "../../lib/openstack";
import { refusalOf } from "../../lib/server-facts";
import type { Job } from "../../parts/jobs";
import { NAME } from "../../parts/standard-jobs";
import { datedName } from "../storage/volume-jobs";
import { attach } from "./disk-jobs";

interface BackedUpVolume {
  backup_id: string;
  device_name: string;
  device_type: string;
  boot_index: number | null;
  volume_size: number;
}

export const newBackup = (server?: Server): Job => ({
  label: "New backup",
  refusal: server && refusalOf(server, "create a backup"),
  fields: [
    !server && { name: "id", label: "Server", choices: of("server") },
    server ? datedName(server) : NAME,
    {
      name: "rotate",
      label: "Backups to keep",
      kind: "number",
      initial: "100",
      hint: "Older manual backups of this server are deleted when this one is complete.",
    },
  ],
  command: ({ name, rotate, id = server?.id }) => cli("server backup create", { name, type: "manual", rotate }, id),
  run: ({ name, rotate, id = server?.id }) =>
    post(`${apiPath("server", id ?? "")}/action`, {
      createBackup: { name, backup_type: "manual", rotation: Number(rotate) },
    }),
  done: "Creating the backup.",
});

/** The ids that attach the disks of a server backup. Its own id stands for a root disk that is no volume. */
const listDisks: Choices = async (_, { backup }) => {
  if (!backup) return [];
  const image = await getResource<Image>("image", backup);
  const volumes: BackedUpVolume[] = JSON.parse(image.block_device_mapping ?? "[]");
  const disks = volumes
    .filter((it) => it.device_type !== "cdrom")
    .map((it) => ({ id: it.backup_id, name: `${it.device_name} · ${gib(it.volume_size)}` }));
  return volumes.some((it) => it.boot_index === 0) ? disks : [{ id: backup, name: "Root disk" }, ...disks];
};

export const fetchFiles = (server: Server, backup?: Image): Job => ({
  label: "Fetch files",
  submit: "Attach",
  refusal: refusalOf(server, "attach a volume"),
  fields: [
    {
      name: "backup",
      label: "Backup",
      initial: backup?.id,
      choices: of<Image>(
        "image",
        { image_type: "backup", instance_uuid: server.id, status: "active" },
        { label: (it) => `${dateTime(micros(it.created_at))} · ${titleOf(it)}` },
      ),
    },
    {
      name: "disk",
      label: "Disk",
      choices: listDisks,
      dependsOn: ["backup"],
      hint:
        "The server gets a new volume with this disk's old data. Mount it, and copy the files. " +
        "Detach and delete it before the next reboot, since its file systems have the labels of the originals.",
    },
  ],
  command: ({ disk }) => operatorCli("server attach-backup", {}, server.id, disk),
  run: ({ disk = "" }) => attach(server, disk, { delete_on_termination: true }),
  done: "The backup is being attached.",
  next: () => `/servers/${server.id}/volumes`,
});
