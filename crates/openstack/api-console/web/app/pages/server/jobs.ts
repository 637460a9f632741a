// The actions on a server. The cell's state table decides which of them are possible.

import * as choices from "../../lib/choices";
import { type Address, find, interfacesOf } from "../../lib/connectivity";
import { cli } from "../../lib/format";
import { remove } from "../../lib/http";
import { apiPath } from "../../lib/kinds";
import { addressesOf, type Flavor, type Server } from "../../lib/openstack";
import { type ActionName, refusalOf, refusalOfLock } from "../../lib/server-facts";
import { isOperator } from "../../lib/session";
import { flavorsThat, imageFacts, imageGib, recommendedRam, smallestFlavor } from "../../lib/sizing";
import type { Job, Offers } from "../../parts/jobs";
import { deletion, renaming } from "../../parts/standard-jobs";
import { scheduleJob } from "../storage/schedule-jobs";
import { fetchFiles, newBackup } from "./backup-jobs";
import { addDisk, attachVolume, changeCd } from "./disk-jobs";
import { moveDisks } from "./disk-moves";
import { act, addFloatingIp } from "./network-jobs";
import { clone, takeSnapshot } from "./snapshot-jobs";

interface PowerAction {
  label: string;
  action: ActionName;
  request: object;
  /** Completes the notification after the server's name. */
  result: string;
  warning?: string;
}

/** Each ends one state, and is offered only in that. */
const RESUMING: PowerAction[] = [
  {
    label: "Confirm resize",
    action: "confirm a resize",
    request: { confirmResize: null },
    result: "keeps its new size",
  },
  {
    label: "Revert resize",
    action: "revert a resize",
    request: { revertResize: null },
    result: "is reverting to its old size",
    warning: "The server restarts with its old size.",
  },
  { label: "Start", action: "start", request: { "os-start": null }, result: "is starting" },
  { label: "Unpause", action: "unpause", request: { unpause: null }, result: "is resuming" },
  { label: "Resume", action: "resume", request: { resume: null }, result: "is resuming" },
  { label: "Unshelve", action: "unshelve", request: { unshelve: null }, result: "is being unshelved" },
  { label: "Unrescue", action: "unrescue", request: { unrescue: null }, result: "is booting from its own disk" },
];

const INTERRUPTING: PowerAction[] = [
  {
    label: "Stop",
    action: "stop",
    request: { "os-stop": null },
    result: "is stopping",
    warning: "The server shuts down. It retains its disks and addresses.",
  },
  {
    label: "Reboot",
    action: "reboot",
    request: { reboot: { type: "SOFT" } },
    result: "is rebooting",
    warning: "The server shuts down and starts again.",
  },
  {
    label: "Hard reboot",
    action: "hard reboot",
    request: { reboot: { type: "HARD" } },
    result: "is rebooting",
    warning: "The server restarts without shutting down. Unsaved data is lost.",
  },
  {
    label: "Pause",
    action: "pause",
    request: { pause: null },
    result: "is pausing",
    warning: "The server does not respond until it is unpaused.",
  },
  {
    label: "Suspend",
    action: "suspend",
    request: { suspend: null },
    result: "is being suspended",
    warning: "The server's memory is saved, and it stops until it is resumed.",
  },
  {
    label: "Shelve",
    action: "shelve",
    request: { shelve: null },
    result: "is being shelved",
    warning: "The server shuts down and leaves its host. Unshelving needs free capacity.",
  },
];

/** A server whose creation failed has no host, and can only be deleted. */
export const isUnbuilt = (server: Server) => server.status === "ERROR" && !server.hostId;

/** The test of the compute API for a new flavor, and the memory that the image needs. */
async function resizeRules({ image, flavor: old }: Server) {
  const facts = await imageFacts(image ? image.id : undefined);
  const disk = (it: { disk: number }) => it.disk || imageGib(facts);
  const accepts = (it: Flavor) =>
    it.name !== old.original_name && it.ram >= (facts.min_ram ?? 0) && (!image || disk(it) >= disk(old));
  return { accepts, ram: Math.max(old.ram, recommendedRam(facts)) };
}

export const resize = (server: Server): Job => ({
  label: "Resize",
  refusal: refusalOf(server, "resize"),
  fields: [
    {
      name: "flavor",
      label: "New flavor",
      choices: async (search, values) => flavorsThat((await resizeRules(server)).accepts)(search, values),
      hint: "The server restarts. Then you confirm the new size, or revert it. Disks cannot shrink.",
    },
  ],
  defaults: async () => {
    const { accepts, ram } = await resizeRules(server);
    const larger = await smallestFlavor((it) => accepts(it) && it.ram >= ram && it.vcpus >= server.flavor.vcpus);
    return { flavor: larger?.id ?? "" };
  },
  command: ({ flavor }) => cli("server resize", { flavor }, server.id),
  run: ({ flavor }) => act(server, { resize: { flavorRef: flavor } }),
  done: `${server.name} is being resized.`,
});

export const rebuild = (server: Server): Job | false =>
  !isUnbuilt(server) && {
    label: "Rebuild",
    refusal: refusalOf(server, "rebuild, roll back"),
    warning: "All data on the server's boot disk is replaced by the image. Addresses and other volumes stay.",
    confirm: true,
    fields: [
      { name: "image", label: "Image", choices: choices.images, initial: server.image ? server.image.id : "" },
      { name: "key", label: "SSH key", choices: choices.keys, optional: "Unchanged", preselect: !server.key_name },
    ],
    command: ({ image, key }) =>
      cli("server rebuild", { image, "key-name": key, "reimage-boot-volume": !server.image }, server.id),
    run: ({ image, key }) => act(server, { rebuild: { imageRef: image, key_name: key || undefined } }),
    done: `${server.name} is being rebuilt.`,
  };

export function deleteServer(server: Server): Job {
  const warning = "The server and its local disk are deleted, and so are volumes that were set to be deleted with it.";
  const job = { ...deletion("server", server, warning), refusal: refusalOf(server, "delete") };
  const floating = addressesOf(server)
    .filter((it) => it.isFloating)
    .map((it) => it.address);
  if (!floating.length) return job;
  return {
    ...job,
    bulk: true,
    fields: [{ name: "release", label: "Also release floating IPs", kind: "checkbox" }],
    command: ({ release }) => job.command({}) + (release ? `\n${cli("floating ip delete", {}, ...floating)}` : ""),
    run: async ({ release }) => {
      const port_id = release ? (await interfacesOf(server.id)).map((it) => it.id) : [];
      const addresses = port_id.length ? await find<Address>("floating IP", { port_id }) : [];
      // First, so that a refused deletion costs no address.
      await job.run({});
      for (const { id } of addresses) await remove(apiPath("floating IP", id));
    },
  };
}

function describePowerAction(server: Server, { label, action, request, result, warning }: PowerAction): Job {
  const words = label
    .toLowerCase()
    .replace(/(\w+) resize/, "resize $1")
    .replace("hard reboot", "reboot --hard");
  return {
    label,
    warning,
    refusal: refusalOf(server, action),
    bulk: !/pause|Suspend|Resume|rescue/i.test(label),
    command: () => cli(`server ${words}`, {}, server.id),
    run: () => act(server, request),
    done: `${server.name} ${result}.`,
  };
}

function toggleLock(server: Server): Job {
  const verb = server.locked ? "unlock" : "lock";
  return {
    label: server.locked ? "Unlock" : "Lock",
    bulk: false,
    command: () => cli(`server ${verb}`, {}, server.id),
    run: () => act(server, { [verb]: null }),
    done: `${server.name} is ${verb}ed.`,
  };
}

const createImage = (server: Server): Job => ({
  label: "Create image",
  refusal: refusalOf(server, "create an image"),
  fields: [{ name: "name", label: "Image name", initial: server.name }],
  command: ({ name }) => cli("server image create", { name }, server.id),
  run: ({ name }) => act(server, { createImage: { name } }),
  done: "The image is being created.",
});

const migrateLive = (server: Server): Job => ({
  label: "Live migrate",
  refusal: refusalOf(server, "migrate live"),
  bulk: true,
  fields: [{ name: "host", label: "Destination node", choices: choices.nodes, optional: "The best node" }],
  command: ({ host }) => cli("server migrate --live-migration", { host }, server.id),
  run: ({ host }) => act(server, { "os-migrateLive": { host: host || null, block_migration: "auto" } }),
  done: `${server.name} is migrating.`,
});

/** The most likely action comes first. */
export function jobsOf(server: Server): Offers {
  if (isUnbuilt(server)) return [server.locked && toggleLock(server), deleteServer(server)];
  const describe = (action: PowerAction) => describePowerAction(server, action);
  const unlessLocked = (job: Job): Job => ({ ...job, refusal: refusalOfLock(server) });
  const groups: Record<string, Offers> = {
    Power: [...RESUMING.map(describe).filter((job) => !job.refusal), ...INTERRUPTING.map(describe)],
    Copies: [takeSnapshot(server), clone(server), createImage(server)],
    Backups: [newBackup(server), unlessLocked(scheduleJob("server", server)), fetchFiles(server)],
    Disks: [addDisk(server), attachVolume(server), changeCd(server), isOperator() && moveDisks(server)],
    Configuration: [
      resize(server),
      addFloatingIp(server),
      isOperator() && migrateLive(server),
      unlessLocked(renaming("server", server)),
      toggleLock(server),
    ],
    "Start over": [rebuild(server), deleteServer(server)],
  };
  return Object.entries(groups).flatMap(([group, jobs]) => jobs.map((job) => job && { ...job, group }));
}
