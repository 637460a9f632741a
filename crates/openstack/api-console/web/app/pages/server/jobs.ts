// The actions available for a server in its current state.

import * as choices from "../../lib/choices";
import { option, quoted } from "../../lib/format";
import { ApiError, compute, get, network, post, remove, send } from "../../lib/http";
import type { Port, Server } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import type { Job } from "../../parts/jobs";

/** Label, allowed states, request body, CLI subcommand and confirmation text. */
const PLAIN: [string, string[], object, string, string][] = [
  ["Confirm resize", ["VERIFY_RESIZE"], { confirmResize: null }, "resize confirm", "keeps its new size"],
  ["Revert resize", ["VERIFY_RESIZE"], { revertResize: null }, "resize revert", "is reverting to its old size"],
  ["Start", ["SHUTOFF"], { "os-start": null }, "start", "is starting"],
  ["Stop", ["ACTIVE"], { "os-stop": null }, "stop", "is stopping"],
  ["Unpause", ["PAUSED"], { unpause: null }, "unpause", "is resuming"],
  ["Resume", ["SUSPENDED"], { resume: null }, "resume", "is resuming"],
  ["Unshelve", ["SHELVED_OFFLOADED"], { unshelve: null }, "unshelve", "is being unshelved"],
  ["Unrescue", ["RESCUE"], { unrescue: null }, "unrescue", "is booting from its own disk"],
  ["Reboot", ["ACTIVE"], { reboot: { type: "SOFT" } }, "reboot", "is rebooting"],
  ["Hard reboot", ["ACTIVE", "PAUSED", "ERROR"], { reboot: { type: "HARD" } }, "reboot --hard", "is rebooting"],
  ["Pause", ["ACTIVE"], { pause: null }, "pause", "is pausing"],
  ["Suspend", ["ACTIVE"], { suspend: null }, "suspend", "is being suspended"],
  ["Shelve", ["ACTIVE", "SHUTOFF"], { shelve: null }, "shelve", "is being shelved"],
];

/** The actions that interrupt a guest ask first. */
const WARNINGS: Record<string, string> = {
  "Revert resize": "The server restarts with its old size.",
  Stop: "The server shuts down, and stays off until you start it.",
  Reboot: "The server shuts down and starts again.",
  "Hard reboot": "The server is reset without a shutdown. Unsaved data is lost.",
  Pause: "The server stops responding until you unpause it.",
  Suspend: "The server stops responding until you resume it.",
  Shelve: "The server shuts down and leaves its host. It retains its disks and addresses.",
};

async function addFloatingIp(server: Server, from: string | undefined): Promise<unknown> {
  const { ports } = await get<{ ports: Port[] }>(network("ports", { device_id: server.id }));
  if (!ports[0]) throw new ApiError(409, "This server is on no network. Add it to one: `openstack server add network`");
  return post(network("floatingips"), {
    floatingip: { floating_network_id: from, port_id: ports[0].id, project_id: server.tenant_id },
  });
}

/** The most likely action comes first. */
export function jobsOf(server: Server): Job[] {
  const { id, name: subject, status } = server;
  const [path, isIdle] = [compute(`servers/${id}`), !server["OS-EXT-STS:task_state"]];
  const act = (request: object) => post(`${path}/action`, request);
  const isIn = (...states: string[]) => isIdle && states.includes(status);
  const isSteady = isIn("ACTIVE", "SHUTOFF");
  // A server that found no host cannot be started or rebooted.
  const canRun = status !== "ERROR" || server.hostId !== "";
  const plain = PLAIN.filter(([, states]) => canRun && isIn(...states)).map(
    ([label, , request, words, done]): Job => ({
      label,
      subject,
      warning: WARNINGS[label],
      command: () => `openstack server ${words} ${id}`,
      run: () => act(request),
      done: `${subject} ${done}.`,
    }),
  );
  const withDialog: (Job | false)[] = [
    isSteady && {
      label: "Resize",
      subject,
      fields: [
        {
          name: "flavor",
          label: "New flavor",
          choices: choices.flavors,
          hint: "The server restarts. Then you confirm the new size, or revert it.",
        },
      ],
      command: ({ flavor }) => `openstack server resize${option("flavor", flavor)} ${id}`,
      run: ({ flavor }) => act({ resize: { flavorRef: flavor } }),
      done: `${subject} is being resized.`,
    },
    isSteady && {
      label: "Attach volume",
      subject,
      fields: [{ name: "volume", label: "Volume", choices: choices.freeVolumesOf(server.tenant_id) }],
      command: ({ volume }) => `openstack server add volume ${id} ${volume}`,
      run: ({ volume }) => post(`${path}/os-volume_attachments`, { volumeAttachment: { volumeId: volume } }),
      done: "The volume is being attached.",
    },
    isSteady && {
      label: "Add floating IP",
      subject,
      fields: [{ name: "from", label: "External network", choices: choices.externalNetworks }],
      command: ({ from }) =>
        `openstack floating ip create --port "$(openstack port list --server ${id} -f value -c ID | head -1)" ${from}`,
      run: ({ from }) => addFloatingIp(server, from),
      done: `${subject} has a floating IP.`,
    },
    isSteady && {
      label: "Create image",
      subject,
      fields: [{ name: "name", label: "Image name", initial: subject }],
      command: ({ name }) => `openstack server image create${option("name", name)} ${id}`,
      run: ({ name = "" }) => act({ createImage: { name: name.trim() } }),
      done: "The image is being created.",
    },
    isOperator() &&
      isIn("ACTIVE", "PAUSED") && {
        label: "Live migrate",
        bulk: true,
        subject,
        fields: [{ name: "host", label: "Destination node", choices: choices.nodes, optional: "Automatic" }],
        command: ({ host }) => `openstack server migrate --live-migration${option("host", host)} ${id}`,
        run: ({ host }) => act({ "os-migrateLive": { host: host || null, block_migration: "auto" } }),
        done: `${subject} is migrating.`,
      },
    {
      label: "Rename",
      subject,
      fields: [{ name: "name", label: "New name", initial: subject }],
      command: ({ name = "" }) => `openstack server set --name=${quoted(name)} ${id}`,
      run: ({ name = "" }) => send("PUT", path, { server: { name: name.trim() } }),
      done: "The server is renamed.",
    },
    {
      label: "Delete",
      removes: true,
      subject,
      warning: "The server and its local disk will be permanently deleted.",
      command: () => `openstack server delete ${id}`,
      run: () => remove(path),
      done: `${subject} is being deleted.`,
    },
  ];
  return [...plain, ...withDialog.filter((job) => job !== false)];
}
