// The fields for a listener, a pool, its members and its monitor, with their request bodies and commands.

import type { Choices } from "../../lib/choices";
import { itemsOf, parseAddress } from "../../lib/cidr";
import type { Interface } from "../../lib/connectivity";
import { cli } from "../../lib/format";
import { titleOf } from "../../lib/kinds";
import { listResources, pageOf } from "../../lib/lists";
import type { NamedResource } from "../../lib/openstack";
import { type Field, type Values, valuesOf } from "../../parts/fields";
import { notifyError } from "../../parts/jobs";
import { admit, MissingRules, type Source } from "./firewall";
import { certificateFields, REFERENCE, secretName, storeCommand } from "./pasted";
import { type Endpoint, terminatesTls } from "./types";

export const ALGORITHMS: Record<string, string> = {
  ROUND_ROBIN: "Round robin",
  LEAST_CONNECTIONS: "Least connections",
  SOURCE_IP: "Source IP",
  SOURCE_IP_PORT: "Source IP and port",
};

const PORT = { kind: "number", max: 65535 } as const;

const isHttps = ({ protocol }: Values) => protocol?.endsWith("HTTPS");
export const portOf = (values: Values) => (isHttps(values) && values.httpsPort) || values.port;
/** Behind a listener that terminates TLS, the members serve HTTP. */
const poolProtocol = (protocol = "") => (terminatesTls({ protocol }) ? "HTTP" : protocol);
const defaultMemberPort = (values: Values) => (terminatesTls(values) ? "80" : portOf(values));

export const LISTENER: Field[] = [
  {
    name: "protocol",
    label: "Protocol",
    initial: "HTTP",
    choices: {
      HTTP: "HTTP",
      TERMINATED_HTTPS: "HTTPS, with a certificate",
      HTTPS: "HTTPS, terminated by the members",
      TCP: "TCP",
      UDP: "UDP",
    },
  },
  {
    ...PORT,
    name: "port",
    label: "Port",
    initial: "80",
    when: (values) => !isHttps(values),
  },
  // A field of its own, for another default.
  { ...PORT, name: "httpsPort", label: "Port", initial: "443", when: isHttps },
  ...certificateFields(terminatesTls),
];

/** The servers' addresses that were offered, by option. An option is its label, which a search does not hide. */
const offered = new Map<string, { name: string; address: string; subnet_id: string }>();

/** One address of each port. Those on the load balancer's subnet come first. */
const serverAddresses =
  (sourceOf: (values: Values) => Source): Choices =>
  async (q, values) => {
    const { project_id, vip_subnet_id } = sourceOf(values);
    const { rows } = await pageOf<NamedResource>("server", { q, query: { project_id } });
    const ports = rows.length
      ? await listResources<Interface>("port", { device_id: rows.map((it) => it.id), limit: 1000 })
      : [];
    const found = ports.flatMap(({ device_id, fixed_ips }) => {
      const local = fixed_ips.find((it) => it.subnet_id === vip_subnet_id);
      const ip = local ?? fixed_ips.find((it) => !it.ip_address.includes(":")) ?? fixed_ips[0];
      const name = titleOf(rows.find((it) => it.id === device_id) ?? {});
      if (!ip) return [];
      const id = `${name.replace(/\s+/g, " ").trim()} · ${ip.ip_address}${local ? "" : ` (subnet ${ip.subnet_id.slice(0, 8)})`}`;
      offered.set(id, { name, address: ip.ip_address, subnet_id: ip.subnet_id });
      return [{ id, name: id, order: +!local }];
    });
    return found.sort((one, other) => one.order - other.order || one.id.localeCompare(other.id));
  };

export function membersOf(values: Values): (Endpoint & { name?: string })[] {
  const protocol_port = Number(values.memberPort || defaultMemberPort(values));
  const others = itemsOf(values.addresses).map((it) => ({ address: parseAddress(it) ?? it, subnet_id: null }));
  const all = [...others, ...valuesOf(values.servers).flatMap((id) => offered.get(id) ?? [])];
  return [...new Map(all.map((it) => [it.address, { ...it, protocol_port }])).values()];
}

/** `fixed` has the protocol and the port of an existing listener or pool. */
export const memberFields = (sourceOf: (values: Values) => Source, fixed: Values = {}): Field[] => [
  {
    name: "servers",
    label: "Members",
    multiple: true,
    optional: true,
    choices: serverAddresses(sourceOf),
    dependsOn: ["subnet"],
  },
  {
    ...PORT,
    name: "memberPort",
    label: "Member port",
    optional: true,
    placeholder: (values) => defaultMemberPort({ ...values, ...fixed }),
  },
  {
    name: "admit",
    label: "Add missing security group rules",
    kind: "checkbox",
    initial: "1",
    when: (values) => values.servers,
    hint(given) {
      const values = { ...given, ...fixed };
      const members = membersOf(values).filter((it) => it.protocol_port && it.subnet_id);
      return <MissingRules source={sourceOf(values)} protocol={values.protocol ?? ""} members={members} />;
    },
  },
];

/** A failure does not undo the job: the load balancer's page offers this step again. */
export const admitMembers = (source: Source, values: Values) =>
  values.admit && admit(source, values.protocol ?? "", membersOf(values)).catch(notifyError);

const monitorTypes = (protocol = "") =>
  ({ UDP: ["UDP-CONNECT", "TCP", "HTTP"], HTTP: ["HTTP", "TCP", "PING"] })[protocol] ?? [
    "TCP",
    "HTTP",
    "HTTPS",
    "TLS-HELLO",
    "PING",
  ];
const hasPath = ({ monitor }: Values) => monitor?.startsWith("HTTP");

/** A monitor is optional for a new pool. */
export const monitorFields = (protocol?: string, isRequired = false): Field[] => [
  {
    name: "monitor",
    label: "Health monitor",
    // An option includes the protocol, so that a change of protocol resets the choice.
    choices: async (_, { protocol: current = protocol }) =>
      monitorTypes(poolProtocol(current)).map((name) => ({ id: `${name} ${current}`, name })),
    dependsOn: ["protocol"],
    ...(!isRequired && { optional: true, preselect: true }),
  },
  { name: "path", label: "Path to check", initial: "/", when: hasPath },
];

export const monitorOf = (values: Values) => ({
  type: values.monitor?.split(" ")[0],
  delay: 5,
  timeout: 3,
  max_retries: 2,
  ...(hasPath(values) && { url_path: values.path?.replace(/^\/?/, "/"), expected_codes: "200-399" }),
});

export const poolName = (values: Values) =>
  `${isHttps(values) ? "https" : values.protocol}-${portOf(values)}`.toLowerCase();

export const poolOf = (values: Values) => ({
  name: poolName(values),
  protocol: poolProtocol(values.protocol),
  lb_algorithm: "ROUND_ROBIN",
  members: membersOf(values),
  healthmonitor: values.monitor ? monitorOf(values) : null,
});

export const listenerOf = (values: Values, certificate = REFERENCE) => ({
  name: poolName(values),
  protocol: values.protocol,
  protocol_port: Number(portOf(values)),
  ...(terminatesTls(values) && { default_tls_container_ref: certificate }),
});

export const certificateCommands = (values: Values, balancer: string | undefined) =>
  terminatesTls(values) ? [storeCommand(secretName(balancer, portOf(values)))] : [];

/** `openstack loadbalancer KIND create`, with attributes as options. */
export function createCommand(kind: string, attributes: object, ...names: (string | undefined)[]): string {
  const options = Object.entries(attributes).map(([name, value]) => [name.replaceAll("_", "-"), value]);
  return cli(`loadbalancer ${kind} create`, { ...Object.fromEntries(options), wait: true }, ...names);
}

export function poolCommands(values: Values, listener = poolName(values)): string[] {
  const { members, healthmonitor, ...pool } = poolOf(values);
  return [
    createCommand("pool", { ...pool, listener }),
    ...members.map((it) => createCommand("member", it, pool.name)),
    ...(healthmonitor ? [createCommand("healthmonitor", healthmonitor, pool.name)] : []),
  ];
}
