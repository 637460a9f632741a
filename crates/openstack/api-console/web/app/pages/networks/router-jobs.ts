// Actions on routers, and connecting subnets to them.

import * as choices from "../../lib/choices";
import { parseAddress, parseCidr, validateAddress, validateCidr } from "../../lib/cidr";
import { ensureRouter } from "../../lib/connectivity";
import { cli } from "../../lib/format";
import { ignoreNotFound, network, put, remove } from "../../lib/http";
import { apiPath, createResource, getResource, linkTo, titleOf, updateResource } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import type { FloatingIp, Port, Route, Router, Subnet } from "../../lib/openstack";
import type { Field, Values } from "../../parts/fields";
import { failure } from "../../parts/fixes";
import type { Job, Offers } from "../../parts/jobs";
import { creation, deletion, NAME, renaming } from "../../parts/standard-jobs";
import { interfacesOf } from "./common";

/** The choice of a router that does not exist yet. */
const NEW = "new";

const act = (router: string, action: string, body: object) => put(network(`routers/${router}/${action}`), body);
const gateway = (network_id: string | undefined) => ({ external_gateway_info: network_id ? { network_id } : null });
const floatingIpsOf = (router: string) => ({ label: "Show floating IPs", to: `/floating-ips?router=${router}` });
const blockedByFloatingIps =
  (router: string): NonNullable<Job["fixes"]> =>
  ({ message }) => [/floating IP/.test(message) && floatingIpsOf(router)];

export const EXTERNAL: Field = { name: "external", label: "External network", choices: choices.externalNetworks };
const OPTIONAL_EXTERNAL: Field = { ...EXTERNAL, optional: "None", preselect: true };

export const subnetLabel = ({ name, cidr }: Subnet) => (name ? `${name} · ${cidr}` : cidr);

export const newRouter = (): Job => ({
  ...creation(
    "router",
    [NAME, { ...OPTIONAL_EXTERNAL, hint: "Its gateway, for outbound traffic and floating IPs." }],
    ({ external }) => gateway(external),
    ({ external }) => ({ "external-gateway": external }),
  ),
  next: ({ id }: Router) => linkTo("router", id),
});

/** The fields for `connect`. */
export function routerFields(project_id: string | undefined, more?: Partial<Field>): Field[] {
  const routers: choices.Choices = async (search, values) => {
    const found = await choices.of("router", { project_id })(search, values);
    return found.toSpliced(choices.CHOICES_MAX - 1, 0, { id: NEW, name: "Create a router" });
  };
  const isNew = ({ router }: Values) => router === NEW;
  return [
    { name: "router", label: "Router", choices: routers, ...more },
    { name: "routerName", label: "Router name", initial: "router", when: isNew },
    { ...OPTIONAL_EXTERNAL, when: isNew },
  ];
}

/** Adds the subnet to the chosen router. A new router is deleted again if that fails. */
export async function connect(subnet: Subnet, values: Values): Promise<void> {
  const { router = "", routerName: name } = values;
  const attributes = { name, project_id: subnet.project_id, ...gateway(values.external) };
  const id = router === NEW ? (await createResource("router", attributes)).id : router;
  await act(id, "add_router_interface", { subnet_id: subnet.id }).catch(async (error) => {
    if (router === NEW) await remove(apiPath("router", id));
    throw error;
  });
}

export const inSubnet = (port: Port, subnet: string | undefined) =>
  port.fixed_ips.some((it) => it.subnet_id === subnet);

export function connectCommands(subnet: string | undefined, values: Values): string[] {
  const [isNew, options] = [values.router === NEW, { "external-gateway": values.external }];
  const router = isNew ? values.routerName : values.router;
  const first = isNew ? [cli("router create", options, router)] : [];
  return values.router ? [...first, cli("router add subnet", {}, router, subnet)] : [];
}

/** Connects one of a network's subnets. */
export const connectSubnet = (subnets: Subnet[]): Job => ({
  label: "Connect to a router",
  submit: "Connect",
  fields: [
    { name: "subnet", label: "Subnet", choices: Object.fromEntries(subnets.map((it) => [it.id, subnetLabel(it)])) },
    ...routerFields(subnets[0]?.project_id),
  ],
  command: (values) => connectCommands(values.subnet, values).join(" && "),
  run: async (values) => connect(await getResource("subnet", values.subnet ?? ""), values),
  done: "Subnet connected.",
});

/** Routes between a port's address and an external network, as a floating IP requires. */
export const connectPort = (id: string, address: string | undefined, external: string): Job => ({
  label: "Connect to a router",
  submit: "Connect",
  note: "Connects the subnet to the external network. A router is created if the project has no suitable one.",
  command: () =>
    `${cli("router set", { "external-gateway": external }, "ROUTER")} && openstack router add subnet ROUTER SUBNET`,
  run: async () => {
    const subnet = (await getResource<Port>("port", id)).fixed_ips.find((it) => it.ip_address === address)?.subnet_id;
    return ensureRouter(await getResource("subnet", subnet ?? ""), external);
  },
  done: "Subnet connected.",
});

export const addInterface = ({ id, project_id }: Router): Job => {
  const free: choices.Choices = async (search, values) => {
    const ports = await interfacesOf({ device_id: id });
    const where = (it: Subnet) =>
      it.gateway_ip && !it["router:external"] && !ports.some((port) => inSubnet(port, it.id));
    return choices.of("subnet", { project_id }, { where, label: subnetLabel })(search, values);
  };
  return {
    label: "Add interface",
    fields: [{ name: "subnet", label: "Subnet", choices: free, hint: "The router gets the subnet's gateway address." }],
    command: ({ subnet }) => cli("router add subnet", {}, id, subnet),
    run: ({ subnet }) => act(id, "add_router_interface", { subnet_id: subnet }),
    done: "Interface added.",
  };
};

/** Removes router interfaces. */
export const disconnection = (label: string, ports: Port[]): Job => ({
  label,
  warning: "Servers in the subnet lose their routes through the router.",
  command: () => ports.map((it) => cli("router remove port", {}, it.device_id, it.id)).join(" && "),
  run: async () => {
    for (const it of ports)
      await act(it.device_id, "remove_router_interface", { port_id: it.id }).catch(ignoreNotFound);
  },
  done: "Interface removed.",
  fixes: blockedByFloatingIps(ports[0]?.device_id ?? ""),
});

const routeOption = ({ destination, nexthop }: Partial<Route>) => ({
  route: `destination=${destination ?? "CIDR"},gateway=${nexthop ?? "ADDRESS"}`,
});

export function addRoute({ id }: Router): Job {
  const route = ({ to, via = "" }: Values) => ({ destination: parseCidr(to), nexthop: parseAddress(via) }) as Route;
  return {
    label: "Add route",
    fields: [
      { name: "to", label: "Destination", placeholder: "192.168.0.0/24", validate: validateCidr },
      { name: "via", label: "Next hop", hint: "An address in one of the router's subnets.", validate: validateAddress },
    ],
    command: (values) => cli("router add route", routeOption(route(values)), id),
    run: (values) => act(id, "add_extraroutes", { router: { routes: [route(values)] } }),
    done: "Route added.",
  };
}

export const removeRoute = ({ id }: Router, route: Route): Job => ({
  label: "Remove",
  removes: true,
  warning: "Traffic to the destination follows the remaining routes.",
  command: () => cli("router remove route", routeOption(route), id),
  run: () => act(id, "remove_extraroutes", { router: { routes: [route] } }),
  done: "Route removed.",
});

/** Floating IPs are checked first, so that a router is not left with a part of its interfaces. */
async function deleteRouter(router: Router, withInterfaces: boolean): Promise<void> {
  const { id } = router;
  const ports = await interfacesOf({ device_id: id });
  if (ports.length) {
    const [ip] = await listResources<FloatingIp>("floating IP", { router_id: id, limit: 1 });
    const name = `Router ${titleOf(router)}`;
    if (ip)
      throw failure(
        `${name} serves floating IP ${titleOf(ip)}. Disassociate its floating IPs first.`,
        floatingIpsOf(id),
      );
    if (!withInterfaces) throw failure(`${name} has interfaces. Choose to remove them too.`);
    if (router.routes.length) await updateResource("router", id, { routes: [] });
    await disconnection("", ports).run({});
  }
  await remove(apiPath("router", id));
}

export function routerJobs(router: Router): Offers {
  const { id, external_gateway_info: current } = router;
  const fixes = blockedByFloatingIps(id);
  return [
    {
      label: current ? "Change gateway" : "Set gateway",
      fields: [{ ...EXTERNAL, initial: current?.network_id }],
      command: ({ external }) => cli("router set", { "external-gateway": external }, id),
      run: async ({ external }) => external === current?.network_id || updateResource("router", id, gateway(external)),
      done: "Gateway set.",
      fixes,
    },
    renaming("router", router),
    current && {
      label: "Clear gateway",
      warning: "Servers behind the router lose their external connectivity.",
      command: () => cli("router unset", { "external-gateway": true }, id),
      run: () => updateResource("router", id, gateway("")),
      done: "Gateway cleared.",
      fixes,
    },
    {
      ...deletion("router", router, "Its subnets lose their routes to each other and to the external network."),
      fields: [{ name: "interfaces", label: "Remove its interfaces too", kind: "checkbox", initial: "1" }],
      bulk: true,
      run: ({ interfaces }) => deleteRouter(router, Boolean(interfaces)),
    },
  ];
}
