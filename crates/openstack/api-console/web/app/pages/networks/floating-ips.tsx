// Floating IPs, and their association with servers and load balancers.

import type * as choices from "../../lib/choices";
import { ipVersion } from "../../lib/cidr";
import { cli } from "../../lib/format";
import { createResource, titleOf, updateResource } from "../../lib/kinds";
import { listResources, pageOf } from "../../lib/lists";
import type { FloatingIp, NamedResource, Port } from "../../lib/openstack";
import { projectColumn, relatedColumn } from "../../parts/columns";
import type { Field, Values } from "../../parts/fields";
import type { Job, Offers } from "../../parts/jobs";
import { ListPage } from "../../parts/list";
import { deletion } from "../../parts/standard-jobs";
import { State } from "../../parts/values";
import { DeviceName, isDown, ownProject, ROWS_MAX } from "./common";
import { connectPort, EXTERNAL } from "./router-jobs";

interface Balancer extends NamedResource {
  vip_port_id: string;
  vip_address: string;
}

/** The IPv4 addresses of a project's servers and load balancers that have no floating IP. An id is "PORT ADDRESS". */
const targets =
  (project_id: string | undefined): choices.Choices =>
  async (q) => {
    const view = { q, query: { project_id } };
    const [servers, balancers, taken] = await Promise.all([
      pageOf<NamedResource>("server", view),
      pageOf<Balancer>("load balancer", view),
      listResources<FloatingIp>("floating IP", {
        project_id,
        fields: ["port_id", "fixed_ip_address"],
        limit: ROWS_MAX,
      }),
    ]);
    const device_id = servers.rows.map(({ id }) => id);
    const ports = device_id.length ? await listResources<Port>("port", { device_id, limit: ROWS_MAX }) : [];
    const option = (port: string, address: string, label: string) =>
      ipVersion(address) === 6 || taken.some((it) => it.port_id === port && it.fixed_ip_address === address)
        ? []
        : { id: `${port} ${address}`, name: `${label} · ${address}` };
    const ofServers = servers.rows.flatMap((server) =>
      ports
        .filter((port) => port.device_id === server.id)
        .flatMap((port) => port.fixed_ips.flatMap((it) => option(port.id, it.ip_address, titleOf(server)))),
    );
    const ofBalancers = balancers.rows.flatMap((it) =>
      option(it.vip_port_id, it.vip_address, `${titleOf(it)} (load balancer)`),
    );
    return [...ofServers, ...ofBalancers];
  };

const targetField = (project: string | undefined): Field => ({
  name: "target",
  label: "Server or load balancer",
  choices: targets(project),
});

function targetOf({ target }: Values) {
  const [port_id, fixed_ip_address] = target ? target.split(" ") : [];
  return { port_id, fixed_ip_address };
}

function targetOptions(values: Values) {
  const { port_id, fixed_ip_address } = targetOf(values);
  return { port: port_id, "fixed-ip-address": fixed_ip_address };
}

function routerFix(message: string, values: Values, external = values.external ?? ""): Offers {
  const { port_id, fixed_ip_address } = targetOf(values);
  return [/has no router/.test(message) && port_id && connectPort(port_id, fixed_ip_address, external)];
}

const allocation = (): Job => ({
  label: "Allocate floating IP",
  submit: "Allocate",
  fields: [EXTERNAL, { ...targetField(ownProject()), optional: "None yet" }],
  command: (values) => cli("floating ip create", targetOptions(values), values.external),
  run: (values) => createResource("floating IP", { floating_network_id: values.external, ...targetOf(values) }),
  done: "Floating IP allocated.",
  fixes: ({ message }, values) => routerFix(message, values),
});

const jobsOf = (ip: FloatingIp): Offers => [
  ip.port_id
    ? {
        label: "Disassociate",
        warning: "Connections through the address end. It stays allocated to the project.",
        command: () => cli("floating ip unset", { port: true }, ip.id),
        run: () => updateResource("floating IP", ip.id, { port_id: null }),
        done: "Floating IP disassociated.",
      }
    : !ip.port_forwardings.length && {
        label: "Associate",
        fields: [targetField(ip.project_id)],
        command: (values) => cli("floating ip set", targetOptions(values), ip.id),
        run: (values) => updateResource("floating IP", ip.id, targetOf(values)),
        done: "Floating IP associated.",
        fixes: ({ message }, values) => routerFix(message, values, ip.floating_network_id),
      },
  {
    ...deletion("floating IP", ip, "The address returns to the pool, and another project may get it."),
    label: "Release",
    done: "Floating IP released.",
  },
];

export const FloatingIps = () => (
  <ListPage<FloatingIp>
    kind="floating IP"
    search="Filter by address"
    topics={["server", "router"]}
    filters={[{ name: "router", label: "Router", kind: "router", attribute: "router_id" }]}
    isPending={(it) => it.port_id && isDown(it)}
    create={allocation()}
    empty="No floating IPs yet. A floating IP makes a server or a load balancer reachable from an external network."
    jobs={jobsOf}
    columns={[
      { name: "Address", sort: "floating_ip_address", cell: (it) => <code>{it.floating_ip_address}</code> },
      {
        name: "Associated with",
        kind: "name",
        cell: ({ port_details, port_forwardings: { length } }) =>
          port_details ? (
            <DeviceName port={port_details} />
          ) : (
            <small>{length ? `Port forwardings: ${length}` : "None"}</small>
          ),
      },
      {
        name: "Fixed address",
        kind: "wide",
        sort: "fixed_ip_address",
        cell: (it) => <code>{it.fixed_ip_address}</code>,
      },
      { name: "Status", kind: "wide", cell: (it) => <State state={it.status} /> },
      relatedColumn("Network", "network", (it) => it.floating_network_id),
      projectColumn(),
    ]}
  />
);
