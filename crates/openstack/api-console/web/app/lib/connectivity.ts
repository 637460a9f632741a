// What a server needs for an SSH login: a network, a router, a rule and a floating IP.
// Each function creates only what is missing, so it can be repeated after an interruption.

import { ipv4Cidr, unusedCidr } from "./cidr";
import { ApiError, asApiError, network, type Parameters, post, put } from "./http";
import { apiPath, createResource, getResource, type Kind, titleOf, updateResource } from "./kinds";
import { listResources } from "./lists";
import type { FloatingIp, Network, Port, Router, Rule, SecurityGroup, Subnet } from "./openstack";
import { isOperator } from "./session";

export type Interface = Omit<Port, "fixed_ips"> & {
  network_id: string;
  security_groups: string[];
  port_security_enabled: boolean;
  fixed_ips: { ip_address: string; subnet_id: string }[];
};
export type Address = FloatingIp & { floating_network_id: string; port_id: string | null; status: string };
export type OwnedSubnet = Subnet & { project_id: string };

/** Reports a step, and runs `create` unless its result was `found`. */
export type Step = <T>(label: string, found: T | undefined, create: () => Promise<T>) => Promise<T>;
const unreported: Step = async (_, found, create) => found ?? create();

export const find = <T>(kind: Kind, filters: Parameters) => listResources<T>(kind, { limit: 100, ...filters });
export const isIpv4 = (address: string) => !address.includes(":");
export const interfacesOf = (device_id: string) => find<Interface>("port", { device_id });
/** The oldest is preselected, because any project can offer one with a name that sorts first. */
export const externalNetworks = () =>
  find<Network>("network", { "router:external": true, sort_key: "created_at", sort_dir: "asc" });

export async function ensureNetwork(project_id: string, name: string, step: Step): Promise<Network> {
  const [found] = await find<Network>("network", { project_id, name });
  return step(`Network ${name}`, found, () => createResource<Network>("network", { name }));
}

/** The network's IPv4 subnet. A new one overlaps neither the project's subnets nor those of `external`. */
export async function ensureSubnet(
  { id: network_id, name, project_id }: Network,
  wanted: { cidr?: string | undefined; dns: string[]; external: string | undefined },
  step: Step,
): Promise<OwnedSubnet> {
  const all = await find<OwnedSubnet>("subnet", { network_id });
  const given = wanted.cidr && ipv4Cidr(wanted.cidr);
  const found = given ? all.find((it) => it.cidr === given) : (all.find((it) => isIpv4(it.cidr)) ?? all[0]);
  if (!found && all.length)
    throw new ApiError(409, `Network ${network_id} exists with another subnet. Choose it, or enter another name.`);
  return step("Subnet", found, async () => {
    const taken = await find<Subnet>("subnet", { project_id: isOperator() && project_id, limit: 1000 });
    if (wanted.external) taken.push(...(await find<Subnet>("subnet", { network_id: wanted.external })));
    const cidr = given || unusedCidr(taken.map((it) => it.cidr));
    if (!cidr) throw new ApiError(409, "No private address range is free. Enter a CIDR.");
    return createResource<OwnedSubnet>("subnet", {
      network_id,
      name,
      cidr,
      ip_version: 4,
      dns_nameservers: wanted.dns,
    });
  });
}

/** Connects a subnet to an external network, through its router, another one of its project, or a new one. */
export async function ensureRouter(subnet: OwnedSubnet, external: string, step = unreported): Promise<unknown> {
  const { id: subnet_id, network_id, project_id } = subnet;
  const gateway = { external_gateway_info: { network_id: external } };
  const hasGateway = (it: Router) => it.external_gateway_info?.network_id === external;
  const ports = await find<Interface>("port", { network_id, device_owner: "network:router_interface" });
  const id = ports.filter((it) => it.fixed_ips.some((ip) => ip.subnet_id === subnet_id)).map((it) => it.device_id);
  const attached = id.length ? await find<Router>("router", { id }) : [];
  return step<unknown>("Router", attached.find(hasGateway), async () => {
    const unconnected = attached.find((it) => !it.external_gateway_info);
    if (unconnected) return updateResource("router", unconnected.id, gateway);
    if (id.length)
      throw new ApiError(
        409,
        `Router ${id[0]} has its gateway on another external network. Choose an address from that one.`,
      );
    const name = `${[...titleOf(subnet)].slice(0, 200).join("")}-router`;
    const connect = (router: { id: string }) =>
      put(`${apiPath("router", router.id)}/add_router_interface`, { subnet_id });
    for (const router of (await find<Router>("router", { project_id })).filter(hasGateway)) {
      try {
        return await connect(router);
      } catch (error) {
        // A subnet that overlaps another one on this router needs its own.
        if (router.name === name || !/overlap/i.test(asApiError(error).message)) throw error;
      }
    }
    return connect(await createResource("router", { name, project_id, ...gateway }));
  });
}

export const admitsSsh = (it: Rule, ethertype = "IPv4") =>
  it.direction === "ingress" &&
  it.ethertype === ethertype &&
  !it.remote_group_id &&
  /^(tcp|6|any|null)$/.test(`${it.protocol}`) &&
  (it.port_range_min ?? 0) <= 22 &&
  (it.port_range_max ?? 22) >= 22;

export const ANYWHERE = "0.0.0.0/0";
export const sshGroupName = (source: string) =>
  `ssh-from-${ipv4Cidr(source) === ANYWHERE ? "anywhere" : (ipv4Cidr(source) ?? "CIDR")}`;

/** The id of a group that admits SSH from `source`. A rule in an existing group would expose its other servers. */
export async function ensureSshGroup(project_id: string, source: string, step = unreported): Promise<string> {
  const name = sshGroupName(source);
  const [found] = await find<SecurityGroup>("security group", { project_id, name });
  const group = await step(`Security group ${name}`, found, () =>
    createResource<SecurityGroup>("security group", { name, project_id }),
  );
  const rule = { direction: "ingress", protocol: "tcp", port_range_min: 22, port_range_max: 22 };
  await step<unknown>(
    "SSH rule",
    group.security_group_rules.find((it) => admitsSsh(it)),
    () =>
      post(network("security-group-rules"), {
        security_group_rule: { ...rule, security_group_id: group.id, remote_ip_prefix: ipv4Cidr(source) },
      }),
  );
  return group.id;
}

/** The options for a floating IP: `NETWORK` for a new address, and `NETWORK/ID` for an unused one. */
export async function addressChoices(project_id: string, withUnused = true) {
  const [networks, all] = await Promise.all([
    externalNetworks(),
    withUnused ? find<Address & { router_id: string | null }>("floating IP", { project_id, limit: 1000 }) : [],
  ]);
  const preferred = (it: object) => +("is_default" in it && it.is_default === true);
  return [
    ...networks
      .sort((one, other) => preferred(other) - preferred(one))
      .map((it) => ({ id: it.id, name: `New address from ${titleOf(it)}` })),
    ...all
      .filter((it) => !it.port_id && !it.router_id)
      .map((it) => ({ id: `${it.floating_network_id}/${it.id}`, name: `${it.floating_ip_address} (unused)` })),
  ];
}

/** Associates one of the `addressChoices` with a fixed IP. A new address is allocated in the same request, so none is left over. */
export async function associate(
  project_id: string,
  port_id: string,
  fixed_ip_address: string | undefined,
  choice: string,
) {
  const [floating_network_id, id] = choice.split("/");
  const target = { port_id, fixed_ip_address };
  if (!id) return createResource("floating IP", { ...target, floating_network_id, project_id });
  // The API would move it.
  const address = await getResource<Address>("floating IP", id);
  if (address.port_id && address.port_id !== port_id)
    throw new ApiError(409, `${address.floating_ip_address} is now in use. Choose another address.`);
  return updateResource("floating IP", id, target);
}
