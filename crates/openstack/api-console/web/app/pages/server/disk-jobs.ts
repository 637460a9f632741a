// Adding disks to a server, and changing its CD. A CD is a volume, which is created from its image and deleted when it is ejected.

import * as choices from "../../lib/choices";
import { cli, operatorCli } from "../../lib/format";
import { ignoreNotFound, pollUntil, post, remove } from "../../lib/http";
import { apiPath, createResource, getResource, titleOf } from "../../lib/kinds";
import type { Image, Server, Volume } from "../../lib/openstack";
import { factsOf, refusalOf, refusalOfNewVolume } from "../../lib/server-facts";
import { failure } from "../../parts/fixes";
import type { Job } from "../../parts/jobs";
import { createProgress } from "../../parts/progress";
import { NAME } from "../../parts/standard-jobs";
import { volumeTypes } from "../storage/volume-jobs";
import { act } from "./network-jobs";

/** The metadata key of a volume that was created as a CD. `mainstay server insert-cd` sets it too. */
const CD_MARKER = "delete_on_eject";

const attachmentsPath = (server: Server) => `${apiPath("server", server.id)}/os-volume_attachments`;

export const volumeIds = (server: Server) => server["os-extended-volumes:volumes_attached"]?.map((it) => it.id) ?? [];

/** The volume API cannot filter by server, and a server has few device slots. */
export async function listVolumes(server: Server): Promise<Volume[]> {
  const load = (id: string) => getResource<Volume>("volume", id).catch(ignoreNotFound);
  return (await Promise.all(volumeIds(server).map(load))).filter((it) => it !== undefined);
}

export const deviceOf = (server: Server, volume: Volume) =>
  volume.attachments.find((it) => it.server_id === server.id)?.device ?? "";

export const isCd = (server: Server, volume: Volume) => deviceOf(server, volume).startsWith("/dev/sr");

export const attach = (server: Server, volumeId: string, options: object = {}) =>
  post(attachmentsPath(server), { volumeAttachment: { volumeId, ...options } });

const detach = (server: Server, volume: Volume) => remove(`${attachmentsPath(server)}/${volume.id}`);

/** Returns the volume when no request changes it. */
const awaitVolume = (id: string) =>
  pollUntil(async () => {
    const volume = await getResource<Volume>("volume", id);
    return !/^(?!error).*ing$|^reserved$/.test(volume.status) && volume;
  });

/** A server accepts one action at a time. */
const awaitServer = (server: Server) =>
  pollUntil(async () => !(await getResource<Server>("server", server.id))["OS-EXT-STS:task_state"]);

const reportFailure = (server: Server, text: string) =>
  failure(text, { label: "Show why", to: `/servers/${server.id}/history` });

/** Deletes the volume if it cannot be attached. */
async function attachNew(server: Server, attributes: object, options: object): Promise<void> {
  const { id } = await createResource("volume", attributes);
  try {
    await awaitVolume(id);
    await attach(server, id, options);
    if ((await awaitVolume(id)).status === "available") throw reportFailure(server, "The volume was not attached.");
  } catch (error) {
    // The first error matters more than this one's.
    await remove(apiPath("volume", id)).catch(() => {});
    throw error;
  }
}

export const addDisk = (server: Server): Job => ({
  label: "Add disk",
  refusal: refusalOfNewVolume(server),
  fields: [
    { ...NAME, initial: `${[...server.name].slice(0, 200).join("")}-disk-${volumeIds(server).length + 1}` },
    { name: "size", label: "Size in GiB", kind: "number", initial: "10" },
    { name: "type", label: "Type", choices: volumeTypes, optional: "Default" },
    { name: "temporary", label: "Delete it with the server", kind: "checkbox" },
  ],
  command: ({ name, size, type, temporary }) =>
    `${cli("volume create", { size, type }, name)}\n${cli("server add volume", { "enable-delete-on-termination": !!temporary }, server.id, name)}`,
  run: ({ name, size, type, temporary }) =>
    attachNew(server, { name, size: Number(size), volume_type: type }, { delete_on_termination: !!temporary }),
  done: "Disk added. Partition and format it in the server.",
});

export const attachVolume = (server: Server): Job => ({
  label: "Attach volume",
  refusal: refusalOf(server, "attach a volume"),
  fields: [{ name: "volume", label: "Volume", choices: choices.freeVolumesOf(server.tenant_id) }],
  command: ({ volume }) => cli("server add volume", {}, server.id, volume),
  run: ({ volume = "" }) => attach(server, volume),
  done: "The volume is being attached.",
});

export const detachVolume = (server: Server, volume: Volume): Job => ({
  label: "Detach",
  refusal: refusalOf(server, "detach a volume"),
  warning: "Unmount the volume in the server first, or data may be lost.",
  command: () => cli("server remove volume", {}, server.id, volume.id),
  run: () => detach(server, volume),
  done: "The volume is being detached.",
});

async function eject(server: Server, cd: Volume): Promise<void> {
  await detach(server, cd);
  if ((await awaitVolume(cd.id)).status !== "available") throw reportFailure(server, "The CD was not ejected.");
  if (cd.metadata[CD_MARKER] === "true") await remove(apiPath("volume", cd.id));
  await awaitServer(server);
}

export const ejectCd = (server: Server, cd: Volume): Job => ({
  label: "Eject",
  refusal: refusalOf(server, "detach a volume"),
  bulk: false,
  command: () => operatorCli("server eject-cd", { device: deviceOf(server, cd) }, server.id),
  run: () => eject(server, cd),
  done: "CD ejected.",
});

async function insert(server: Server, id: string): Promise<void> {
  const iso = await getResource<Image>("image", id);
  const size = Math.max(Math.ceil((iso.virtual_size ?? iso.size ?? 0) / 2 ** 30), iso.min_disk, 1);
  const attributes = { name: titleOf(iso), imageRef: id, size, metadata: { [CD_MARKER]: "true" } };
  await attachNew(server, attributes, { device: "/dev/cdrom", delete_on_termination: true });
}

export function changeCd(server: Server): Job {
  const progress = createProgress();
  async function change(image: string | undefined): Promise<void> {
    progress.report("Ejecting…");
    const current = await getResource<Server>("server", server.id);
    for (const volume of await listVolumes(current)) if (isCd(server, volume)) await eject(server, volume);
    if (factsOf(current).has_iso_image) await act(server, { ejectImage: null }).then(() => awaitServer(server));
    progress.report("Inserting…");
    if (image) await insert(server, image);
  }
  return {
    label: "Change CD",
    refusal: refusalOfNewVolume(server),
    fields: [
      {
        name: "image",
        label: "ISO image",
        choices: choices.isoImages,
        optional: "None: only eject",
        preselect: true,
        hint: "It replaces the server's CDs, also while the server runs.",
      },
    ],
    note: progress.view,
    command: ({ image }) =>
      operatorCli("server eject-cd", {}, server.id) +
      (image ? `\n${operatorCli("server insert-cd", {}, server.id, image)}` : ""),
    run: ({ image }) => progress.track(() => change(image)),
    done: "CD changed.",
  };
}
