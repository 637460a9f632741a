// The actions available for a server in its current state.

import * as choices from "../../lib/choices";
import { type Address, find, interfacesOf } from "../../lib/connectivity";
import { cli } from "../../lib/format";
import { post, remove } from "../../lib/http";
import { apiPath } from "../../lib/kinds";
import { addressesOf, type Flavor, type Server } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import { flavorsThat, imageFacts, imageGib, recommendedRam, smallestFlavor } from "../../lib/sizing";
import type { Job, Offers } from "../../parts/jobs";
import { deletion, renaming } from "../../parts/standard-jobs";
import { scheduleJob } from "../storage/schedule-jobs";
import { act, addFloatingIp, isIn } from "./network-jobs";

/** Label, allowed states, request body, result and warning. */
const PLAIN: [string, string, object, string, string?][] = [
  ["Confirm resize", "VERIFY_RESIZE", { confirmResize: null }, "keeps its new size"],
  [
    "Revert resize",
    "VERIFY_RESIZE",
    { revertResize: null },
    "is reverting to its old size",
    "The server restarts with its old size.",
  ],
  ["Start", "SHUTOFF", { "os-start": null }, "is starting"],
  ["Stop", "ACTIVE", { "os-stop": null }, "is stopping", "The server shuts down. It retains its disks and addresses."],
  ["Unpause", "PAUSED", { unpause: null }, "is resuming"],
  ["Resume", "SUSPENDED", { resume: null }, "is resuming"],
  ["Unshelve", "SHELVED_OFFLOADED", { unshelve: null }, "is being unshelved"],
  ["Unrescue", "RESCUE", { unrescue: null }, "is booting from its own disk"],
  ["Reboot", "ACTIVE", { reboot: { type: "SOFT" } }, "is rebooting", "The server shuts down and starts again."],
  [
    "Hard reboot",
    "ACTIVE PAUSED ERROR",
    { reboot: { type: "HARD" } },
    "is rebooting",
    "The server restarts without shutting down. Unsaved data is lost.",
  ],
  ["Pause", "ACTIVE", { pause: null }, "is pausing", "The server does not respond until it is unpaused."],
  [
    "Suspend",
    "ACTIVE",
    { suspend: null },
    "is being suspended",
    "The server's memory is saved, and it stops until it is resumed.",
  ],
  [
    "Shelve",
    "ACTIVE SHUTOFF",
    { shelve: null },
    "is being shelved",
    "The server shuts down and leaves its host. Unshelving needs free capacity.",
  ],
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

const resize = (server: Server): Job => ({
  label: "Resize",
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
  isIn(server, "ACTIVE", "SHUTOFF", "ERROR") &&
  !isUnbuilt(server) && {
    label: "Rebuild",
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

export const attachVolume = (server: Server): Job | false =>
  isIn(server, "ACTIVE", "SHUTOFF", "PAUSED") && {
    label: "Attach volume",
    fields: [{ name: "volume", label: "Volume", choices: choices.freeVolumesOf(server.tenant_id) }],
    command: ({ volume }) => cli("server add volume", {}, server.id, volume),
    run: ({ volume }) =>
      post(`${apiPath("server", server.id)}/os-volume_attachments`, { volumeAttachment: { volumeId: volume } }),
    done: "The volume is being attached.",
  };

export function deleteServer(server: Server): Job {
  const job = deletion(
    "server",
    server,
    "The server and its local disk are deleted, and so are volumes that were set to be deleted with it.",
  );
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

/** The most likely action comes first. */
export function jobsOf(server: Server): Offers {
  const { id, name, locked } = server;
  const plain = (label: string, request: object, result: string, warning?: string): Job => ({
    label,
    warning,
    command: () =>
      cli(
        `server ${label
          .toLowerCase()
          .replace(/(\w+) resize/, "resize $1")
          .replace("hard reboot", "reboot --hard")}`,
        {},
        id,
      ),
    run: () => act(server, request),
    done: `${name} ${result}.`,
  });
  const lock = {
    ...(locked ? plain("Unlock", { unlock: null }, "is unlocked") : plain("Lock", { lock: null }, "is locked")),
    bulk: false,
  };
  if (locked && !isOperator()) return [lock];
  if (isUnbuilt(server)) return [locked && lock, deleteServer(server)];
  const isSteady = isIn(server, "ACTIVE", "SHUTOFF");
  return [
    ...PLAIN.map(
      ([label, states, ...rest]) =>
        isIn(server, ...states.split(" ")) && {
          ...plain(label, ...rest),
          bulk: !/pause|Suspend|Resume|rescue/i.test(label),
        },
    ),
    isSteady && resize(server),
    attachVolume(server),
    addFloatingIp(server),
    isSteady && {
      label: "Create image",
      fields: [{ name: "name", label: "Image name", initial: name }],
      command: ({ name }) => cli("server image create", { name }, id),
      run: ({ name }) => act(server, { createImage: { name } }),
      done: "The image is being created.",
    },
    isOperator() &&
      isIn(server, "ACTIVE", "PAUSED") && {
        label: "Live migrate",
        bulk: true,
        fields: [{ name: "host", label: "Destination node", choices: choices.nodes, optional: "The best node" }],
        command: ({ host }) => cli("server migrate --live-migration", { host }, id),
        run: ({ host }) => act(server, { "os-migrateLive": { host: host || null, block_migration: "auto" } }),
        done: `${name} is migrating.`,
      },
    scheduleJob("server", server),
    renaming("server", server),
    lock,
    rebuild(server),
    deleteServer(server),
  ];
}
