// The upload of an image from a file.

import { cli } from "../lib/format";
import { image, remove, send } from "../lib/http";
import { createResource } from "../lib/kinds";
import { failure } from "../parts/fixes";
import type { Job } from "../parts/jobs";
import { NAME } from "../parts/standard-jobs";

/** Format, offset and magic number. */
const MAGIC_NUMBERS = [
  ["qcow2", 0, "QFI\xfb"],
  ["vmdk", 0, "KDMV"],
  ["vhdx", 0, "vhdxfile"],
  ["iso", 0x8001, "CD001"],
] as const;
const COMPRESSED = ["\x1f\x8b", "\xfd7zXZ", "\x28\xb5\x2f\xfd", "BZh", "PK\x03\x04"];

export async function formatOf(file: File): Promise<string> {
  const head = new Uint8Array(await file.slice(0, 0x8010).arrayBuffer());
  const has = (at: number, mark: string) => [...mark].every((letter, more) => head[at + more] === letter.charCodeAt(0));
  if (COMPRESSED.some((mark) => has(0, mark))) throw failure("This file is compressed. Unpack it first.");
  return MAGIC_NUMBERS.find(([, at, mark]) => has(at, mark))?.[0] ?? "raw";
}

/** Creates an image with the data of `file`, and returns its id. */
export async function upload(file: File, attributes: object): Promise<string> {
  const disk_format = await formatOf(file);
  const { id } = await createResource("image", { ...attributes, disk_format, container_format: "bare" });
  await send("PUT", image(`images/${id}/file`), file).catch(async (error) => {
    // The upload's error matters more than this one's.
    await remove(image(`images/${id}`)).catch(() => {});
    throw error;
  });
  return id;
}

export const uploadImage = (visibility?: "public"): Job => ({
  label: "Upload image",
  fields: [
    NAME,
    {
      name: "file",
      label: "File",
      kind: "file",
      hint: "A cloud image, such as qcow2 or raw. Keep this tab open until the upload completes.",
    },
  ],
  command: ({ name }) => cli("image create", { "disk-format": "qcow2", file: "FILE", public: !!visibility }, name),
  run: ({ name }, file) => upload(file as File, { name, visibility }),
  done: "Image uploaded.",
});
