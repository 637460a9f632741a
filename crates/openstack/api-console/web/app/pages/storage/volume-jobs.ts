// The actions on volumes.

import { type Choices, of } from "../../lib/choices";
import { cli, gib } from "../../lib/format";
import { asApiError, compute, get, post, remove, volume } from "../../lib/http";
import { apiPath, createResource, linkTo, ownerOf, titleOf } from "../../lib/kinds";
import type { NamedResource, Volume } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import type { Field } from "../../parts/fields";
import { failure } from "../../parts/fixes";
import type { Job, Offers } from "../../parts/jobs";
import { deletion, NAME, renaming } from "../../parts/standard-jobs";
import { scheduleJob } from "./schedule-jobs";
import type { Copy } from "./types";
import { isDamaged } from "./verification";

/** The attribute and the command's option for each kind of source. */
const SOURCES = {
  image: ["imageRef", "image"],
  snapshot: ["snapshot_id", "snapshot"],
  backup: ["backup_id", "backup"],
  volume: ["source_volid", "source"],
} as const;
type Source = keyof typeof SOURCES;

export const volumeTypes: Choices = async () =>
  (await get<{ volume_types: NamedResource[] }>(volume("types"))).volume_types;
const sources: Choices = (search, values) => {
  const kind = values.source as Source;
  const status = { image: "active", volume: "" }[kind as string] ?? "available";
  return of<Copy>(kind, { status }, kind === "backup" ? { where: (it) => !isDamaged(it) } : {})(search, values);
};

/** Restricts an operator's list to the project of `row`. */
export const inProjectOf = (row: unknown) => ({ project_id: isOperator() && ownerOf(row) });

/** A new name, from that of `row` and the time. */
export const datedName = (row: unknown): Field => ({
  ...NAME,
  initial: `${[...titleOf(row)].slice(0, 200).join("")}-${new Date().toISOString().slice(0, 16)}Z`,
});

/** Without `from`, the form asks for the source. */
export function newVolume(from?: [kind: Source, id: string], size = 10): Job {
  const source = (values: Record<string, string | undefined>, at: 0 | 1) => {
    const [kind, id] = from ?? [values.source as Source, values.from];
    return kind && { [SOURCES[kind][at]]: id };
  };
  return {
    label: "New volume",
    fields: [
      NAME,
      !from && {
        name: "source",
        label: "Source",
        optional: "Empty",
        choices: { image: "Image", snapshot: "Snapshot", backup: "Backup", volume: "Volume" },
      },
      !from && { name: "from", label: "Copy of", choices: sources, dependsOn: ["source"], when: (it) => it.source },
      {
        name: "size",
        label: "Size in GiB",
        kind: "number",
        initial: `${size}`,
        when: (it) => !it.source || it.source === "image",
      },
      { name: "type", label: "Type", choices: volumeTypes, optional: "Default" },
    ],
    command: (it) => cli("volume create", { ...source(it, 1), size: it.size, type: it.type }, it.name),
    run: (it) =>
      createResource("volume", {
        name: it.name,
        size: Number(it.size) || null,
        volume_type: it.type,
        ...source(it, 0),
      }),
    done: "Volume created.",
    next: ({ id }: Volume) => from && linkTo("volume", id),
  };
}

/** Without `source`, the form asks for the volume. */
export const newCopy = (kind: "snapshot" | "backup", source?: Volume): Job => ({
  label: `New ${kind}`,
  fields: [
    !source && { name: "volume", label: "Volume", choices: of("volume") },
    source ? datedName(source) : NAME,
    kind === "backup" && {
      name: "incremental",
      label: "Incremental",
      kind: "checkbox",
      hint: "Stores only the changes since the last backup. Any backup can still be restored or deleted.",
    },
  ],
  command: ({ name, incremental, volume = source?.id }) =>
    kind === "backup"
      ? cli("volume backup create", { name, force: true, incremental: !!incremental }, volume)
      : cli("volume snapshot create", { volume, force: true }, name),
  run: ({ name, incremental, volume = source?.id }) =>
    createResource(kind, { name, volume_id: volume, force: true, ...(incremental && { incremental: true }) }),
  done: `Creating the ${kind}.`,
});

export const extension = ({ id, size }: Volume): Job => ({
  label: "Extend",
  fields: [
    {
      name: "size",
      label: "New size in GiB",
      kind: "number",
      min: size + 1,
      initial: `${size * 2}`,
      hint: `Currently ${gib(size)}. A volume cannot shrink.`,
    },
  ],
  command: (it) => cli("--os-volume-api-version 3.42 volume set", { size: it.size }, id),
  run: (it) => post(`${apiPath("volume", id)}/action`, { "os-extend": { new_size: Number(it.size) } }),
  done: "Extending the volume.",
});

export const retyping = ({ id, volume_type }: Volume): Job => ({
  label: "Move",
  fields: [
    {
      name: "type",
      label: "New type",
      choices: async (search, values) => (await volumeTypes(search, values)).filter((it) => it.name !== volume_type),
      hint: "The type decides where the data is stored. An operator defines the types. A server keeps running meanwhile.",
    },
  ],
  command: ({ type }) => cli("volume set", { type, "retype-policy": "on-demand" }, id),
  run: ({ type }) =>
    post(`${apiPath("volume", id)}/action`, { "os-retype": { new_type: type, migration_policy: "on-demand" } }),
  done: "Moving the volume.",
});

export function volumeJobs(row: Volume): Offers {
  const { id, status } = row;
  const server = row.attachments[0]?.server_id;
  const isFree = status === "available";
  const isReady = isFree || status === "in-use";
  return [
    isFree && {
      label: "Attach",
      fields: [{ name: "server", label: "Server", choices: of("server", inProjectOf(row)) }],
      command: (it) => cli("server add volume", {}, it.server, id),
      run: (it) => post(compute(`servers/${it.server}/os-volume_attachments`), { volumeAttachment: { volumeId: id } }),
      done: "Attaching the volume.",
    },
    server && {
      label: "Detach",
      warning: "Unmount the volume in its server first, or recent writes may be lost.",
      command: () => cli("server remove volume", {}, server, id),
      run: () => remove(compute(`servers/${server}/os-volume_attachments/${id}`)),
      done: "Detaching the volume.",
    },
    isReady && extension(row),
    isReady && retyping(row),
    isReady && newCopy("snapshot", row),
    isReady && newCopy("backup", row),
    scheduleJob("volume", row),
    renaming("volume", row),
    !server && {
      ...deletion("volume", row, "The volume is deleted with all its data. Its backups remain."),
      bulk: true,
      fields: [{ name: "purge", label: "Also delete its snapshots", kind: "checkbox" }],
      command: ({ purge }) => cli("volume delete", { purge: !!purge }, id),
      run: ({ purge }) =>
        remove(volume(`volumes/${id}`, { cascade: !!purge })).catch((error) => {
          if (!/dependent snapshots/.test(asApiError(error).message)) throw error;
          throw failure("The volume has snapshots. Select “Also delete its snapshots” to delete them with it.");
        }),
    },
  ];
}
