// Snapshots of a server, reverts and clones: the requests of `mainstay server`.

import { dateTime, micros, operatorCli } from "../../lib/format";
import { ignoreNotFound, pollUntil, post, remove } from "../../lib/http";
import { apiPath, createResource, getResource, linkTo, titleOf } from "../../lib/kinds";
import type { Image, Server } from "../../lib/openstack";
import { refusalOf } from "../../lib/server-facts";
import { failure } from "../../parts/fixes";
import type { Job } from "../../parts/jobs";
import { createProgress } from "../../parts/progress";
import { deletion, NAME } from "../../parts/standard-jobs";
import { act } from "./network-jobs";

export const ROLLBACK_KEY = "mainstay:restore";
export const ALL_DISKS = "all-disks";

/** Leaves room for a prefix or suffix in a name. */
const shorten = (name: string) => [...name].slice(0, 200).join("");

export const restoreAllDisks = (server: Server, imageRef: string) =>
  act(server, { rebuild: { imageRef, metadata: { [ROLLBACK_KEY]: ALL_DISKS } } });

/** Returns the id of the snapshot's image. */
const beginSnapshot = async (server: Server, name: string) =>
  (await post<{ image_id: string }>(`${apiPath("server", server.id)}/action`, { createSnapshot: { name } })).image_id;

async function awaitSnapshot(server: Server, id: string): Promise<void> {
  await pollUntil(async () => {
    const image = await getResource<Image>("image", id).catch(ignoreNotFound);
    // The image of a failed snapshot is deleted.
    if (!image) throw failure("The snapshot has failed.", { label: "Show why", to: `/servers/${server.id}/history` });
    return image.status === "active";
  });
}

export const takeSnapshot = (server: Server): Job => ({
  label: "Take snapshot",
  refusal: refusalOf(server, "take a snapshot"),
  bulk: true,
  fields: [
    {
      ...NAME,
      initial: `snapshot-${new Date().toISOString().slice(0, 16)}Z`,
      hint: "It has all disks, but not the memory. It is lost with these disks, so it replaces no backup.",
    },
  ],
  command: ({ name }) => operatorCli("server snapshot", {}, server.id, name),
  run: ({ name = "" }) => beginSnapshot(server, name),
  done: "Taking the snapshot.",
  next: () => `/servers/${server.id}/snapshots`,
});

export const revert = (server: Server, snapshot: Image): Job => ({
  label: "Revert",
  subject: titleOf(snapshot),
  refusal: refusalOf(server, "rebuild, roll back"),
  bulk: false,
  warning:
    `The server is powered off, and gets its disks of ${dateTime(micros(snapshot.created_at))} back. ` +
    "All later changes to them are lost, unless the recycle bin retains them. Its snapshots stay.",
  command: () => operatorCli("server revert", {}, server.id, snapshot.id),
  run: () => restoreAllDisks(server, snapshot.id),
  done: `${server.name} is being reverted.`,
});

/** Without a `snapshot`, it copies the present disks through a temporary one. */
export function clone(server: Server, snapshot?: Image): Job {
  const progress = createProgress();
  // The snapshot supplies the flavor, the networks and the other attributes.
  const create = (name: string, imageRef: string) => createResource("server", { name, imageRef, networks: "auto" });
  async function copyPresentDisks(name: string) {
    progress.report("Taking a snapshot…");
    const temporary = await beginSnapshot(server, `source of ${shorten(name)}`);
    await awaitSnapshot(server, temporary);
    try {
      progress.report("Creating the clone…");
      const created = await create(name, temporary);
      await pollUntil(async () => (await getResource<Server>("server", created.id)).status !== "BUILD");
      return created;
    } finally {
      await remove(apiPath("image", temporary));
    }
  }
  return {
    label: "Clone",
    refusal: snapshot ? undefined : refusalOf(server, "take a snapshot"),
    fields: [
      {
        ...NAME,
        initial: `${shorten(server.name)}-clone`,
        hint: "The clone gets the same flavor, networks and security groups, a copy of each disk, and new addresses.",
      },
    ],
    note: progress.view,
    command: ({ name }) => operatorCli("server clone", { snapshot: snapshot?.id }, server.id, name),
    run: ({ name = "" }) => (snapshot ? create(name, snapshot.id) : progress.track(() => copyPresentDisks(name))),
    done: "Clone created.",
    next: ({ id }: Server) => linkTo("server", id),
  };
}

export const deleteSnapshot = (server: Server, snapshot: Image): Job => ({
  ...deletion("image", snapshot, "The snapshot is deleted. The server and its clones are not affected."),
  command: () => operatorCli("server delete-snapshot", {}, server.id, snapshot.id),
});
