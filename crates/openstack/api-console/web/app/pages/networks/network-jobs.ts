// Actions on networks and subnets.

import {
  eachIs,
  ipVersion,
  itemsOf,
  parseAddress,
  parseCidr,
  unusedCidr,
  validateAddress,
  validateCidr,
} from "../../lib/cidr";
import { cli, nameList } from "../../lib/format";
import { asApiError, remove } from "../../lib/http";
import { apiPath, createResource, linkTo } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import type { Network, Port, Subnet } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import type { Field, Values } from "../../parts/fields";
import { failure } from "../../parts/fixes";
import type { Job, Offers } from "../../parts/jobs";
import { deletion, NAME, renaming, update } from "../../parts/standard-jobs";
import { deviceOf, INTERFACE, isOwn, ownProject, ROWS_MAX } from "./common";
import { connect, connectCommands, connectSubnet, disconnection, routerFields } from "./router-jobs";

/** An error names this many of the resources that use a network. */
const USERS_NAMED = 5;

const CIDR: Field = { name: "cidr", label: "Subnet CIDR", validate: validateCidr };
const DNS: Field = {
  name: "dns",
  label: "DNS servers",
  optional: true,
  hint: "Optional. Separate several with commas.",
  validate: eachIs(parseAddress, "an IP address"),
};
const nameServers = ({ dns }: Values) => itemsOf(dns).map(parseAddress);

function parsePool(text: string) {
  const [start, end, excess] = text.split("-").map((part) => parseAddress(part) ?? "");
  return start && end && excess === undefined && { start, end };
}

/** A subnet of an external or provider network shares its addresses with other equipment. */
const siteFields = (when: (values: Values) => boolean): Field[] => [
  {
    name: "gatewayIp",
    label: "Gateway",
    optional: true,
    placeholder: "The first address",
    validate: validateAddress,
    when,
  },
  {
    name: "pools",
    label: "Allocation pools",
    optional: true,
    placeholder: "All other addresses",
    validate: eachIs(parsePool, "a range such as 10.0.0.10-10.0.0.99"),
    when,
  },
];

function subnetOf(values: Values, isExternal: boolean) {
  const [cidr, pools] = [parseCidr(values.cidr) ?? "", itemsOf(values.pools).flatMap((it) => parsePool(it) || [])];
  const mode = ipVersion(cidr) === 6 && !isExternal ? (cidr.endsWith("/64") ? "slaac" : "dhcpv6-stateful") : undefined;
  return {
    name: values.name,
    cidr,
    ip_version: ipVersion(cidr),
    enable_dhcp: !isExternal,
    dns_nameservers: nameServers(values),
    gateway_ip: parseAddress(values.gatewayIp ?? ""),
    allocation_pools: pools.length ? pools : undefined,
    ipv6_ra_mode: mode,
    ipv6_address_mode: mode,
  };
}

function subnetCommands(network: string | undefined, values: Values, isExternal: boolean): string[] {
  const it = subnetOf(values, isExternal);
  const options = {
    network: network || "NAME",
    "subnet-range": it.cidr || "CIDR",
    "ip-version": it.ip_version === 6 && 6,
    "ipv6-ra-mode": it.ipv6_ra_mode,
    "ipv6-address-mode": it.ipv6_address_mode,
    "no-dhcp": isExternal,
    gateway: it.gateway_ip,
    "allocation-pool": it.allocation_pools?.map(({ start, end }) => `start=${start},end=${end}`),
    "dns-nameserver": it.dns_nameservers,
  };
  return [cli("subnet create", options, it.name), ...connectCommands(it.name, values)];
}

/** Creates a subnet, and connects it if a router was chosen. A failure leaves no subnet, so the form can be resubmitted. */
async function createSubnet(network: Network, values: Values): Promise<void> {
  const where = { network_id: network.id, project_id: network.project_id };
  const subnet = await createResource<Subnet>("subnet", { ...subnetOf(values, network["router:external"]), ...where });
  if (!values.router) return;
  await connect(subnet, values).catch(async (error) => {
    await remove(apiPath("subnet", subnet.id));
    throw error;
  });
}

/** Suggests a range that the project's router can connect. */
const suggestCidr = (project_id: string | undefined) => async () => {
  const query = { project_id: isOperator() && project_id, fields: "cidr", limit: ROWS_MAX };
  return { cidr: unusedCidr((await listResources<Subnet>("subnet", query)).map((it) => it.cidr)) };
};

const isExternal = ({ type }: Values) => type === "external";
/** Whether the site's own router is the gateway. */
const isOnSite = (values: Values) => isExternal(values) || Boolean(values.physnet?.trim());
const hasSiteRouter = (it: Network) => it["router:external"] || Boolean(it["provider:physical_network"]);
const offersSiteDhcp = (values: Values) => isOnSite(values) && !isExternal(values);
const hasSubnet = (values: Values) => !(offersSiteDhcp(values) && values.addresses === "site");
const providerType = ({ physnet, vlan }: Values) => (physnet ? (vlan ? "vlan" : "flat") : undefined);

export const newNetwork = (): Job => ({
  label: "New network",
  defaults: suggestCidr(ownProject()),
  fields: [
    NAME,
    isOperator() && {
      name: "type",
      label: "Type",
      choices: { private: "Private", shared: "Shared", external: "External" },
    },
    isOperator() && {
      name: "physnet",
      label: "Physical network",
      optional: true,
      hint: "A name in network.physnets. Without one, the network is not connected to your site. It cannot be changed.",
    },
    {
      name: "vlan",
      label: "VLAN",
      kind: "number",
      max: 4094,
      optional: true,
      when: (it) => it.physnet,
    },
    {
      name: "addresses",
      label: "Addresses",
      choices: { subnet: "From a subnet", site: "From the site's DHCP server" },
      when: offersSiteDhcp,
    },
    { ...CIDR, when: hasSubnet },
    ...siteFields((it) => isOnSite(it) && hasSubnet(it)),
    { ...DNS, when: hasSubnet },
    ...routerFields(ownProject(), { optional: "None", preselect: true }).map((field) => ({
      ...field,
      when: (values: Values) => !isOnSite(values) && (field.when?.(values) ?? true),
    })),
  ],
  command: (values) => {
    const options = {
      share: values.type === "shared",
      external: isExternal(values),
      "provider-network-type": providerType(values),
      "provider-physical-network": values.physnet,
      "provider-segment": values.vlan,
    };
    return [
      cli("network create", options, values.name),
      ...(hasSubnet(values) ? subnetCommands(values.name, values, isExternal(values)) : []),
    ].join(" && ");
  },
  run: async (values) => {
    const created = await createResource<Network>("network", {
      name: values.name,
      shared: values.type === "shared" || undefined,
      "router:external": isExternal(values) || undefined,
      "provider:network_type": providerType(values),
      "provider:physical_network": values.physnet || undefined,
      "provider:segmentation_id": Number(values.vlan) || undefined,
    });
    if (!hasSubnet(values)) return;
    await createSubnet(created, values).catch(async (error) => {
      await remove(apiPath("network", created.id));
      throw error;
    });
  },
  done: "Network created.",
});

export const newSubnet = (network: Network): Job => {
  const external = network["router:external"];
  return {
    label: "Add subnet",
    defaults: suggestCidr(network.project_id),
    fields: [
      NAME,
      CIDR,
      ...siteFields(() => hasSiteRouter(network)),
      DNS,
      ...(hasSiteRouter(network) ? [] : routerFields(network.project_id, { optional: "None" })),
    ],
    command: (values) => subnetCommands(network.id, values, external).join(" && "),
    run: (values) => createSubnet(network, values),
    done: "Subnet added.",
  };
};

/** A deletion whose conflict names the resources that have ports there. */
function portAwareDeletion(kind: "network" | "subnet", row: Network | Subnet, network: string, warning: string): Job {
  const job = deletion(kind, row, warning);
  async function explain(error: unknown): Promise<never> {
    if (asApiError(error).status !== 409) throw error;
    const query = { network_id: network, fixed_ips: kind === "subnet" && `subnet_id=${row.id}`, limit: 50 };
    const ports = await listResources<Port>("port", query);
    const users = [...new Set(ports.map((it) => (deviceOf(it) ?? ["port", it.id]).join(" ")))];
    if (!users.length) throw error;
    const named = `${nameList(users.slice(0, USERS_NAMED))}${users.length > USERS_NAMED ? " and others" : ""}`;
    throw failure(
      `The ${kind} ${row.id} is in use by ${named}. Detach or delete ${users.length > 1 ? "them" : "it"} first.`,
      ports.every((it) => it.device_owner === INTERFACE)
        ? disconnection("Disconnect from the router", ports)
        : { label: "Show ports", to: linkTo("network", network) ?? "" },
    );
  }
  return { ...job, run: (values) => job.run(values).catch(explain) };
}

/** `unrouted`: its subnets that have no router. */
export const networkJobs = (network: Network, unrouted: Subnet[]): Offers =>
  isOwn(network)
    ? [
        unrouted.length > 0 && !hasSiteRouter(network) && connectSubnet(unrouted),
        renaming("network", network),
        portAwareDeletion("network", network, network.id, "Its subnets are deleted too."),
      ]
    : [];

export const subnetJobs = (subnet: Subnet, interfaces: Port[]): Offers => [
  interfaces.length
    ? disconnection("Disconnect from the router", interfaces)
    : subnet.gateway_ip && !subnet["router:external"] && connectSubnet([subnet]),
  update(
    "subnet",
    subnet,
    "Edit",
    [
      { ...NAME, initial: subnet.name, optional: true },
      { ...DNS, initial: subnet.dns_nameservers.join(", ") },
    ],
    (values) => ({ name: values.name, dns_nameservers: nameServers(values) }),
    (values) => ({ name: values.name, "no-dns-nameservers": true, "dns-nameserver": nameServers(values) }),
  ),
  portAwareDeletion("subnet", subnet, subnet.network_id, "New ports no longer get addresses from its range."),
];
