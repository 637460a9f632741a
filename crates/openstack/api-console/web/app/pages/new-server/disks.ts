// The disks of a new server. A local root disk always has its flavor's size, so a chosen size makes it a volume.

import { amountError, parseAmount } from "../../lib/amounts";
import { gib } from "../../lib/format";
import type { Flavor } from "../../lib/openstack";
import { type ImageFacts, imageGib, isServerBackup } from "../../lib/sizing";
import type { Field, Values } from "../../parts/fields";

/** The compute API's limit for a server. */
const VOLUMES_MAX = 250;

/** Sizes in GiB from a list such as "10, 1.5 TB" or "10G 20G". */
const parseSizes = (text = "") =>
  text
    .split(/[,;]|\s+(?=\d)/)
    .filter((it) => it.trim())
    .map((it) => parseAmount(it, "g"));

/** The sizes of the new volumes, with the boot disk first. */
export const listVolumeSizes = ({ boot, disks }: Values) =>
  [...(boot ? [parseAmount(boot, "g")] : []), ...parseSizes(disks)].map((size) => size || 0);

/** The image as a flavor must fit it. The flavor's disk does not limit a boot volume. */
export const adjustForBootDisk = (image: ImageFacts, { boot }: Values): ImageFacts =>
  boot?.trim() && !isServerBackup(image) ? { ...image, min_disk: 0, virtual_size: 0 } : image;

function validateBootSize(text: string, image: ImageFacts): string | false {
  const size = parseAmount(text, "g");
  const needed = Math.max(Math.ceil(imageGib(image)), image.min_disk ?? 0, 1);
  return amountError(text, size, "g") || (size < needed && `This image needs at least ${gib(needed)}.`);
}

function validateSizes(text: string, values: Values): string | false {
  // A comma separates disks, so "1,024" would silently become two.
  if (/,0/.test(text) || !parseSizes(text).every((size) => size > 0))
    return "Enter a size for each disk in whole GiB, such as 20, 100 or 2 TiB.";
  return listVolumeSizes(values).length > VOLUMES_MAX && `A new server has at most ${VOLUMES_MAX} volumes.`;
}

export const diskFields = (image: ImageFacts, flavor: Flavor | undefined): Field[] => [
  {
    name: "boot",
    label: "Boot disk size",
    optional: true,
    placeholder: flavor?.disk ? `The flavor's ${gib(flavor.disk)}` : "The image's size",
    hint: "In GiB. With a size, the server boots from a new volume.",
    validate: (text) => validateBootSize(text, image),
    // A backup brings its own boot disk.
    when: () => !isServerBackup(image),
  },
  {
    name: "disks",
    label: "Further disks",
    optional: true,
    placeholder: "None",
    hint: ({ disks }: Values) => {
      const sizes = parseSizes(disks);
      return sizes.length && sizes.every(Boolean)
        ? `Empty volumes of ${sizes.map(gib).join(" and ")}.`
        : "The size of each in GiB, such as 20, 100.";
    },
    validate: validateSizes,
  },
  {
    name: "retain",
    label: "When the server is deleted",
    choices: { data: "Keep only further disks", all: "Keep all volumes", none: "Delete all its volumes" },
    initial: "data",
    when: ({ boot, disks }) => boot || disks,
  },
];

/** The attributes of the create request that describe the disks. */
export function describeDisks({ image, boot, disks, retain, drivers }: Values, facts: ImageFacts) {
  const blank = { source_type: "blank", destination_type: "volume" };
  // An installer stays the server's image, and installs onto an empty boot disk.
  const isCopied = boot && facts.disk_format !== "iso";
  const root = boot && {
    ...blank,
    ...(isCopied && { source_type: "image", uuid: image }),
    volume_size: parseAmount(boot, "g"),
    boot_index: 0,
    delete_on_termination: retain !== "all",
  };
  const further = parseSizes(disks).map((volume_size) => ({
    ...blank,
    volume_size,
    delete_on_termination: retain === "none",
  }));
  const cd = { ...blank, source_type: "image", uuid: drivers, device_type: "cdrom", delete_on_termination: true };
  const mappings = [...(root ? [root] : []), ...further, ...(drivers ? [cd] : [])];
  return { imageRef: isCopied ? undefined : image, block_device_mapping_v2: mappings.length ? mappings : undefined };
}
