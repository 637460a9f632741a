// The image list.

import { bytes, capital, cli } from "../lib/format";
import { image, remove, send } from "../lib/http";
import { createResource } from "../lib/kinds";
import type { Image } from "../lib/openstack";
import { isOperator, me } from "../lib/session";
import { CREATED, nameColumn, STATUS } from "../parts/columns";
import { failure } from "../parts/fixes";
import type { Job, Offers } from "../parts/jobs";
import { ListPage } from "../parts/list";
import { deletion, NAME, renaming } from "../parts/standard-jobs";

/** Format, offset and magic number. */
const MAGIC_NUMBERS = [
  ["qcow2", 0, "QFI\xfb"],
  ["vmdk", 0, "KDMV"],
  ["vhdx", 0, "vhdxfile"],
  ["iso", 0x8001, "CD001"],
] as const;
const COMPRESSED = ["\x1f\x8b", "\xfd7zXZ", "\x28\xb5\x2f\xfd", "BZh", "PK\x03\x04"];

async function formatOf(file: File): Promise<string> {
  const head = new Uint8Array(await file.slice(0, 0x8010).arrayBuffer());
  const has = (at: number, mark: string) => [...mark].every((letter, more) => head[at + more] === letter.charCodeAt(0));
  if (COMPRESSED.some((mark) => has(0, mark))) throw failure("This file is compressed. Unpack it first.");
  return MAGIC_NUMBERS.find(([, at, mark]) => has(at, mark))?.[0] ?? "raw";
}

const upload: Job = {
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
  command: ({ name }) => cli("image create", { "disk-format": "qcow2", file: "FILE" }, name),
  async run({ name }, file) {
    const disk_format = await formatOf(file as File);
    const { id } = await createResource("image", { name, disk_format, container_format: "bare" });
    await send("PUT", image(`images/${id}/file`), file).catch(async (error) => {
      await remove(image(`images/${id}`));
      throw error;
    });
  },
  done: "Image uploaded.",
};

function jobsOf(it: Image): Offers {
  const isOwn = isOperator() || it.owner === me().project?.id;
  return [
    it.status === "active" && { label: "New server", to: `/servers/new?image=${it.id}` },
    isOwn && renaming("image", it),
    isOwn && deletion("image", it, "New servers cannot use a deleted image. Existing ones keep running."),
  ];
}

export const Images = () => (
  <ListPage<Image>
    kind="image"
    columns={[
      nameColumn("image"),
      STATUS,
      { name: "Visibility", kind: "wide", cell: (it) => capital(it.visibility) },
      { name: "Format", kind: "wider", sort: "disk_format", cell: (it) => it.disk_format },
      { name: "Size", kind: "number", sort: "size", cell: (it) => it.size !== null && bytes(it.size) },
      CREATED,
    ]}
    jobs={jobsOf}
    create={upload}
    empty="There are no images yet. Upload a distribution's cloud image."
  />
);
