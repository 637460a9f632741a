// The form that creates a server with an empty disk, and boots an installer from an ISO image.

import { useRef, useState } from "preact/hooks";
import { useQuery } from "../lib/address";
import { amountError, parseAmount } from "../lib/amounts";
import { type Choices, isoImages } from "../lib/choices";
import type { Step } from "../lib/connectivity";
import { cli, count, mib } from "../lib/format";
import { getResource, updateResource } from "../lib/kinds";
import { useFetch } from "../lib/load";
import type { Flavor, Image } from "../lib/openstack";
import { mayChange, me } from "../lib/session";
import { flavorLabel, flavorsThat, smallestFlavor } from "../lib/sizing";
import { type Field, submitted, type Values } from "../parts/fields";
import { failure } from "../parts/fixes";
import { Page, Redirect } from "../parts/page";
import { formatOf, upload } from "./image-upload";
import { listVolumeSizes } from "./new-server/disks";
import { networking } from "./new-server/fields";
import { Fits } from "./new-server/fits";
import { commands, isChosen, launch, NEW, NONE } from "./new-server/launch";
import { StepsForm, useSteps } from "./new-server/steps";

interface Preset {
  label: string;
  /** A server's hardware follows the properties of its ISO image. */
  properties: Record<string, string>;
  /** The least that its installers need. */
  vcpus: number;
  ramMib: number;
  diskGib: number;
}

const LINUX: Preset = { label: "Linux", properties: { os_type: "linux" }, vcpus: 1, ramMib: 2048, diskGib: 20 };
const UEFI = { hw_firmware_type: "uefi", hw_machine_type: "q35" };
const PRESETS: Record<string, Preset> = {
  linux: LINUX,
  "linux-uefi": { ...LINUX, label: "Linux, with UEFI", properties: { ...LINUX.properties, ...UEFI } },
  windows: {
    label: "Windows (UEFI, Secure Boot, TPM)",
    properties: {
      ...UEFI,
      os_type: "windows",
      os_secure_boot: "required",
      hw_tpm_version: "2.0",
      hw_tpm_model: "tpm-crb",
    },
    vcpus: 2,
    ramMib: 4096,
    diskGib: 64,
  },
};
/** Windows has no virtio drivers of its own. */
const EMULATED_DEVICES = { hw_disk_bus: "sata", hw_vif_model: "e1000e" };
const VIRTIO_DEVICES = { hw_disk_bus: "virtio", hw_vif_model: "virtio" };

const presetOf = ({ preset = "" }: Values) => (Object.hasOwn(PRESETS, preset) && PRESETS[preset]) || LINUX;

function listProperties(values: Values): Record<string, string> {
  const devices = values.preset === "windows" && (values.driver_image ? VIRTIO_DEVICES : EMULATED_DEVICES);
  return { ...presetOf(values).properties, ...devices };
}

const uploadOrChoose: Choices = async (search, values) => [
  ...(search ? [] : [{ id: NEW, name: "Upload a file" }]),
  ...(await isoImages(search, values)),
];

const mediaFields = (values: Values): Field[] => [
  { name: "image", label: "ISO image", choices: uploadOrChoose, topics: ["image"] },
  {
    name: "image_file",
    label: "ISO file",
    kind: "file",
    hint: "Keep this tab open until the upload completes.",
    when: ({ image }) => image === NEW,
  },
  {
    name: "preset",
    label: "Operating system",
    choices: Object.fromEntries(Object.entries(PRESETS).map(([id, { label }]) => [id, label])),
    initial: "linux",
    hint: values.image !== NEW && "Its hardware is added to the image's properties.",
  },
  {
    name: "driver_image",
    label: "Driver CD",
    choices: uploadOrChoose,
    optional: "None",
    hint: ({ driver_image }: Values) =>
      driver_image
        ? "Choose virtio-win, and load its drivers in the installer."
        : "Without the drivers of virtio-win, the disk and the NIC are emulated, and slower.",
    when: ({ preset }) => preset === "windows",
  },
  {
    name: "driver_image_file",
    label: "Driver file",
    kind: "file",
    when: (it) => it.preset === "windows" && it.driver_image === NEW,
  },
];

const serverFields = (preset: Preset, automatic: Flavor | undefined): Field[] => [
  { name: "name", label: "Name" },
  {
    name: "flavor",
    label: "Flavor",
    choices: flavorsThat(() => true),
    optional: automatic ? `Automatic: ${flavorLabel(automatic)}` : "Automatic",
  },
  {
    name: "boot",
    label: "Disk size",
    optional: true,
    placeholder: `${preset.diskGib} GiB`,
    hint: "An empty volume, which is deleted with the server. The server boots from it once it is installed.",
    validate: (text) => amountError(text, parseAmount(text, "g"), "g"),
  },
];

/** Another project's image cannot be changed, so it must have the hardware already. */
async function applyProperties(id: string, properties: Record<string, string>): Promise<void> {
  const image = await getResource<Image & Record<string, unknown>>("image", id);
  const missing = Object.entries(properties).filter(
    ([name, value]) => (image[name] ?? LINUX.properties[name]) !== value,
  );
  if (!missing.length) return;
  if (image.owner !== me().project?.id) {
    const names = missing.map((pair) => pair.join("=")).join(", ");
    throw failure(`The image belongs to another project, and lacks ${names}. Upload a copy, or choose another system.`);
  }
  await updateResource("image", id, Object.fromEntries(missing));
}

async function findFlavors(values: Values) {
  const { vcpus, ramMib } = presetOf(values);
  const automatic = await smallestFlavor((it) => it.vcpus >= vcpus && it.ram >= ramMib);
  return { automatic, flavor: values.flavor ? await getResource<Flavor>("flavor", values.flavor) : automatic };
}

export function InstallServer() {
  const [query] = useQuery();
  const [values, setValues] = useState<Values>({ image: query.image ?? "", count: "1" });
  const files = useRef(new Map<string, File>()).current;
  // A repeated submission uploads no file twice.
  const uploaded = useRef(new Map<File | undefined, string>()).current;
  const preset = presetOf(values);
  const sized = useFetch(`${values.preset} ${values.flavor}`, ["flavor"], () => findFlavors(values));
  const { automatic, flavor } = sized.value ?? {};
  const groups = { Installer: mediaFields(values), Server: serverFields(preset, automatic), Networking: networking() };
  const entered = submitted(Object.values(groups).flat(), values);
  const given: Values = { ...entered, boot: entered.boot || `${preset.diskGib}`, key: NONE, ssh: "no", retain: "data" };

  function change(changed: Record<string, string>, file?: File): void {
    for (const name of Object.keys(changed)) if (file) files.set(name, file);
    setValues((before) => ({ ...before, ...changed }));
  }
  /** The id of the image that a field names. */
  async function provideImage(field: string, label: string, step: Step): Promise<string | undefined> {
    if (given[field] !== NEW) return given[field];
    const file = files.get(`${field}_file`) as File;
    const id = await step(label, uploaded.get(file), async () => {
      if ((await formatOf(file)) !== "iso")
        throw failure(`The file ${file.name} is not an ISO image. Choose another file.`);
      return upload(file, { name: file.name.replace(/\.iso$/i, "") });
    });
    uploaded.set(file, id);
    return id;
  }
  const steps = useSteps(async (step) => {
    const needs = `${count(preset.vcpus, "vCPU")} and ${mib(preset.ramMib)}`;
    // The form may still show the flavor of an earlier choice.
    const chosen = (await findFlavors(given)).flavor;
    if (!chosen)
      throw failure(`No flavor has ${needs}, which this system needs. Ask an administrator, or choose a smaller one.`);
    const image = (await provideImage("image", "ISO image", step)) ?? "";
    await applyProperties(image, listProperties(given));
    const drivers = await provideImage("driver_image", "Driver CD", step);
    const [server] = await launch({ ...given, image, drivers, flavor: chosen.id }, step);
    return `/servers/${server?.id}/console`;
  });
  if (!mayChange()) return <Redirect to="/servers" />;
  const iso = given.image === NEW ? "ISO" : given.image;
  const property = Object.entries(listProperties(given)).map((pair) => pair.join("="));
  const preparation =
    given.image === NEW
      ? cli("image create", { "disk-format": "iso", file: "FILE", property }, iso)
      : cli("image set", { property }, iso);
  const drivers = given.driver_image === NEW ? "DRIVERS" : given.driver_image;
  const creation = commands({ ...given, image: iso, drivers, flavor: flavor?.id }, { disk_format: "iso" });
  return (
    <Page title="Install from an ISO" within={["Servers", "/servers"]} command={`${preparation}\n${creation}`}>
      <div class="launch">
        <StepsForm
          groups={groups}
          values={values}
          onChange={change}
          steps={steps}
          error={sized.error}
          submit="Start the installer"
        />
        <Fits
          flavor={flavor}
          image={undefined}
          wanted={1}
          volumeSizes={listVolumeSizes(given)}
          placement=""
          newAddress={isChosen(given.address) && !given.address.includes("/")}
        />
      </div>
    </Page>
  );
}
