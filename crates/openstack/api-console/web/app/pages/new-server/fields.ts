// The fields of the server creation form. The first option of each is its default.

import * as choices from "../../lib/choices";
import { eachIs, parseAddress, validateCidr, validateIpv4Range } from "../../lib/cidr";
import { addressChoices, externalNetworks } from "../../lib/connectivity";
import { matches, mib } from "../../lib/format";
import { getResource, topicsOf } from "../../lib/kinds";
import type { Flavor, Network } from "../../lib/openstack";
import { me } from "../../lib/session";
import {
  fits,
  flavorLabel,
  flavorsThat,
  type ImageFacts,
  imageFacts,
  isServerBackup,
  recommendedRam,
} from "../../lib/sizing";
import type { Field, Values } from "../../parts/fields";
import { adjustForBootDisk } from "./disks";
import { isChosen, NEW, NONE } from "./launch";
import { listServerGroups, NEW_GROUPS } from "./server-group";

export const COUNT_MAX = 20;

const isNewNetwork = ({ network }: Values) => network === NEW;

/** Only a network of the project can get a router, so a new one precedes the shared ones if floating IPs exist. */
const networks: choices.Choices = async (search, values) => {
  const [own, shared, external] = await Promise.all([
    choices.of<Network>(
      "network",
      { project_id: me().project?.id },
      { where: (it) => !it.shared && !it["router:external"] },
    )(search, values),
    choices.of<Network>("network", { shared: true }, { label: (it) => `${it.name || it.id} (shared)` })(search, values),
    externalNetworks(),
  ]);
  const all = [...own, ...shared];
  if (!search)
    all.splice(Math.min(external.length ? own.length : all.length, choices.CHOICES_MAX - 1), 0, {
      id: NEW,
      name: "New network",
    });
  return all;
};

const addresses: choices.Choices = async (search, { network, count, image }) => {
  if (!network) return [];
  // Each reason has its own value, so that the default returns with another network.
  if (network !== NEW && (await getResource<Network>("network", network)).shared)
    return [{ id: `${NONE}shared`, name: "None: the network is shared" }];
  const all = await addressChoices(me().project?.id ?? "", count === "1");
  if (!all.length) return [{ id: `${NONE}external`, name: "None: the cell has no external network" }];
  const position = isServerBackup(await imageFacts(image)) ? 0 : 1;
  return all.toSpliced(position, 0, { id: NONE, name: "None" }).filter((it) => matches(search, it.name));
};

const placements: choices.Choices = async (search) => {
  const existing = (await listServerGroups()).map(({ id, name, policy }) => ({
    id,
    name: `Group ${name} (${policy})`,
  }));
  return [...Array.from(NEW_GROUPS, ([id, name]) => ({ id, name })), ...existing].filter((it) =>
    matches(search, it.name),
  );
};

export const basics = (image: ImageFacts, automatic: Flavor | undefined, flavor: Flavor | undefined): Field[] => [
  { name: "name", label: "Name" },
  { name: "count", label: "Count", kind: "number", initial: "1", max: COUNT_MAX },
  { name: "image", label: "Image", choices: choices.images, topics: ["image"] },
  {
    name: "flavor",
    label: "Flavor",
    choices: async (search, values) => {
      const facts = adjustForBootDisk(await imageFacts(values.image), values);
      return flavorsThat((it) => fits(it, facts))(search, values);
    },
    dependsOn: ["image", "boot"],
    topics: ["flavor"],
    optional: automatic ? `Automatic: ${flavorLabel(automatic)}` : "Automatic",
    hint:
      flavor &&
      flavor.ram < recommendedRam(image) &&
      `This image may not boot with less than ${mib(recommendedRam(image))}.`,
  },
  {
    name: "placement",
    label: "Placement",
    optional: "Any host",
    choices: placements,
    hint: ({ placement = "" }) =>
      NEW_GROUPS.has(placement) && "Creates a server group with the server's name, which later servers can join.",
  },
];

export const networking = (): Field[] => [
  { name: "network", label: "Network", choices: networks, topics: ["network"] },
  { name: "network_name", label: "Network name", initial: `${me().project?.name}-net`, when: isNewNetwork },
  {
    name: "cidr",
    label: "Subnet CIDR",
    optional: true,
    placeholder: "A free /24",
    validate: (text) => validateCidr(text) || validateIpv4Range(text),
    when: isNewNetwork,
  },
  {
    name: "dns",
    label: "DNS servers",
    optional: true,
    placeholder: "The cell's resolver",
    validate: eachIs(parseAddress, "an IP address"),
    when: isNewNetwork,
  },
  {
    name: "address",
    label: "Floating IP",
    choices: addresses,
    dependsOn: ["network", "count", "image"],
    topics: ["floating IP", "network"],
    hint: ({ address }) => isChosen(address) && "A router is created and connected if needed.",
  },
  {
    name: "group",
    label: "Security group",
    choices: choices.securityGroups,
    optional: "Default",
    topics: topicsOf("security group"),
  },
];

export const access = (image: ImageFacts): Field[] => [
  {
    name: "key",
    label: "SSH key",
    choices: async (search, values) => [
      ...(await choices.keys(search, values)),
      { id: NEW, name: "Paste a public key" },
      { id: NONE, name: "None" },
    ],
    topics: ["key pair"],
  },
  {
    name: "ssh",
    label: "Allow SSH",
    choices: { any: "From anywhere", range: "From an address range", no: "Only as the security group allows" },
    initial: isServerBackup(image) ? "no" : "any",
  },
  { name: "source", label: "Source CIDR", validate: validateIpv4Range, when: ({ ssh }) => ssh === "range" },
  {
    name: "public_key",
    label: "Public key",
    kind: "lines",
    hint: "The content of ~/.ssh/id_ed25519.pub. ssh-keygen creates that file.",
    validate: (text) =>
      text.includes("PRIVATE KEY")
        ? "This is a private key. Paste the file that ends in .pub."
        : !/^\S+\s+AAAA/.test(text) && "Paste an OpenSSH public key, such as ssh-ed25519 AAAA…",
    when: ({ key }) => key === NEW,
  },
  {
    name: "data",
    label: "User data",
    kind: "lines",
    optional: true,
    hint: "Optional. cloud-init reads it at the first boot.",
  },
];
