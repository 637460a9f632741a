// What an image implies: its login user, and the flavors that fit it.

import { type Choices, of } from "./choices";
import { size } from "./format";
import { ignoreNotFound } from "./http";
import { getResource } from "./kinds";
import { pageOf } from "./lists";
import type { Flavor } from "./openstack";

/** An image, or a volume's copy of its image's properties. */
export interface ImageFacts {
  name?: string | null;
  image_name?: string;
  image_type?: string;
  os_distro?: string;
  os_admin_user?: string;
  disk_format?: string | null;
  min_ram?: number;
  min_disk?: number;
  virtual_size?: number | null;
}

const DISTRIBUTION_RAM_MIB = 512;
/** The default users of cloud images, by a pattern for the distribution. */
const USERS = Object.entries({
  ubuntu: "ubuntu|jammy|noble",
  debian: "debian|bookworm|trixie",
  core: "coreos|flatcar",
  fedora: "fedora",
  "cloud-user": "rhel|centos",
  rocky: "rocky",
  almalinux: "alma",
  opensuse: "opensuse",
  sles: "sles",
  arch: "arch(linux|\\b)",
  alpine: "alpine",
  freebsd: "freebsd",
  cirros: "cirros",
  tiny: "^tiny$",
});

const userFor = (text?: string | null) =>
  USERS.find(([, pattern]) => new RegExp(`(?<![a-z])(${pattern})`, "i").test(text ?? ""))?.[0];
const distributionUser = (image: ImageFacts) => userFor(image.os_distro) ?? userFor(image.name ?? image.image_name);

/** The image's owner chooses its properties, so only a plain user name gets into a command. */
export const loginUser = (image: ImageFacts) =>
  image.os_admin_user?.match(/^\w[\w.-]*$/)?.[0] ?? distributionUser(image);

/** Nothing is known about a deleted image. */
export const imageFacts = async (id: string | undefined): Promise<ImageFacts> =>
  (id && (await getResource<ImageFacts>("image", id).catch(ignoreNotFound))) || {};

export const isServerBackup = (image: ImageFacts) => image.image_type === "backup";

export const imageGib = (image: ImageFacts) => (image.disk_format === "iso" ? 0 : (image.virtual_size ?? 0) / 2 ** 30);

/** Whether the compute API accepts the combination. A flavor without a disk gets the image's size. */
export const fits = (flavor: Flavor, image: ImageFacts) =>
  flavor.ram >= (image.min_ram ?? 0) && (!flavor.disk || flavor.disk >= Math.max(image.min_disk ?? 0, imageGib(image)));

/** Distributions rarely set `min_ram`, but do not boot with less than this. */
export function recommendedRam(image: ImageFacts): number {
  const user = distributionUser(image);
  const isDistribution = user ? !["cirros", "tiny"].includes(user) : image.os_distro || imageGib(image) > 1;
  return isDistribution ? DISTRIBUTION_RAM_MIB : 0;
}

export const flavorLabel = (it: Flavor) => `${it.name} · ${size(it)}`;

export const flavorsThat = (where: (it: Flavor) => unknown): Choices => of("flavor", {}, { where, label: flavorLabel });

/** Flavors that need special hardware come last. */
export async function smallestFlavor(where: (it: Flavor) => unknown): Promise<Flavor | undefined> {
  const { rows } = await pageOf<Flavor & { extra_specs?: object }>("flavor", { where });
  const special = (it: (typeof rows)[0]) =>
    +/pci|resources|required|dedicated|mem_page/.test(JSON.stringify(it.extra_specs ?? {}));
  return rows.sort((a, b) => special(a) - special(b) || a.ram - b.ram || a.vcpus - b.vcpus || a.disk - b.disk)[0];
}
