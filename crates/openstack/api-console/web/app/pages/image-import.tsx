// The import of an image from a URL. The cloud downloads it, so the tab may be closed.

import { capital, cli, formatReason } from "../lib/format";
import { image, post, remove } from "../lib/http";
import { createResource, updateResource } from "../lib/kinds";
import { useGet } from "../lib/load";
import type { Image } from "../lib/openstack";
import type { Field, Values } from "../parts/fields";
import type { Job } from "../parts/jobs";

const FORMATS = ["qcow2", "raw", "iso", "vmdk", "vhd", "vhdx", "vdi"];

/** The name of the file, without the suffix of its compression. */
const nameFile = (url = "") =>
  (url.split(/[?#]/)[0]?.split("/").findLast(Boolean) ?? "").replace(/\.(gz|xz|zst|bz2)$/i, "");

/** The `.img` files of Ubuntu and CirrOS are qcow2. */
const chooseFormat = ({ url, format }: Values) =>
  format || FORMATS.find((it) => nameFile(url).toLowerCase().endsWith(`.${it}`)) || "qcow2";

const chooseName = ({ url, name }: Values) => name || nameFile(url).replace(/\.[a-z]\w*$/i, "");

const SOURCE: Field[] = [
  {
    name: "url",
    label: "URL",
    hint: "The cloud downloads the file, which may be compressed. You can close this tab meanwhile.",
    validate: (url) =>
      !(/^https?:\/\//i.test(url) && URL.canParse(url)) && "Enter a URL that begins with https:// or http://.",
  },
  {
    name: "format",
    label: "Format",
    optional: "From the file's name",
    choices: Object.fromEntries(FORMATS.map((it) => [it, it])),
    hint: (values) => values.url && !values.format && `The file is expected to be ${chooseFormat(values)}.`,
  },
];

const startImport = (id: string, uri?: string) =>
  post(image(`images/${id}/import`), { method: { name: "web-download", uri } });
const formatImport = (name: string, uri?: string) =>
  cli("image import", { method: "web-download", uri: uri || "URL" }, name);

export const importImage = (visibility?: "public"): Job => ({
  label: "Import from URL",
  submit: "Import",
  fields: [...SOURCE, { name: "name", label: "Name", optional: true, placeholder: "The file's name" }],
  command: (values) =>
    `${cli("image create", { "disk-format": chooseFormat(values), public: !!visibility }, chooseName(values))}\n${formatImport(chooseName(values), values.url)}`,
  async run(values) {
    const { id } = await createResource("image", {
      name: chooseName(values),
      disk_format: chooseFormat(values),
      container_format: "bare",
      visibility,
    });
    await startImport(id, values.url).catch(async (error) => {
      // The import's error matters more than this one's.
      await remove(image(`images/${id}`)).catch(() => {});
      throw error;
    });
    return id;
  },
  next: (id: string) => `/images/${id}`,
  done: "The image is being imported.",
});

export const importAgain = ({ id }: Image): Job => ({
  label: "Import again",
  fields: SOURCE,
  command: (values) =>
    `${cli("image set", { "disk-format": chooseFormat(values) }, id)}\n${formatImport(id, values.url)}`,
  async run(values) {
    await updateResource("image", id, { disk_format: chooseFormat(values) });
    await startImport(id, values.url);
  },
  done: "The image is being imported.",
});

export function ImportFailure({ id }: { id: string }) {
  const tasks = useGet<{ tasks: { message: string; created_at: string }[] }>(image(`images/${id}/tasks`), ["image"])
    .value?.tasks;
  const reason = tasks?.toSorted((one, other) => one.created_at.localeCompare(other.created_at)).at(-1)?.message;
  return <p class="note bad">The import has failed. {reason && <bdi>{capital(formatReason(reason))}.</bdi>}</p>;
}
