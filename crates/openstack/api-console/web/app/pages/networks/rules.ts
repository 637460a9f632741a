// Security group rules: their descriptions, and the form that adds them.

import * as choices from "../../lib/choices";
import { eachIs, ipVersion, itemsOf, parseCidr } from "../../lib/cidr";
import { cli } from "../../lib/format";
import { asApiError, network, post, remove } from "../../lib/http";
import type { Rule, SecurityGroup } from "../../lib/openstack";
import type { Values } from "../../parts/fields";
import { failure } from "../../parts/fixes";
import type { Job } from "../../parts/jobs";

/** The rules that one form may add. */
const RULES_MAX = 50;
const SERVICES: Record<string, string> = { 22: "SSH", 80: "HTTP", 443: "HTTPS", 3389: "RDP" };
/** A number is a TCP port. */
const TYPES = {
  ...SERVICES,
  icmp: "ICMP (ping)",
  tcp: "Custom TCP",
  udp: "Custom UDP",
  other: "Other protocol",
  any: "All traffic",
};
const ANYWHERE = ["0.0.0.0/0", "::/0"];

export const protocolOf = ({ protocol }: Rule) => protocol?.toUpperCase() ?? "Any";

export function portsOf({ protocol, port_range_min: min, port_range_max: max }: Rule): string {
  if (min === null) return "";
  if (/icmp|^(1|58)$/.test(protocol ?? "")) return `type ${min}${max === null ? "" : `, code ${max}`}`;
  return max === min ? `${min}` : `${min}–${max}`;
}

export const serviceOf = (rule: Rule) => rule.protocol === "tcp" && SERVICES[portsOf(rule)];
export const describeRule = (rule: Rule) =>
  `${rule.direction} ${rule.protocol ? `${protocolOf(rule)} ${portsOf(rule)}`.trim() : `all ${rule.ethertype}`}`;

const portItems = (text = "") => text.replace(/\s*:\s*/g, "-");

/** The first and the last port. Both are absent for all ports. */
function parsePorts(text: string): number[] | undefined {
  if (/^(all|any|\*)$/i.test(text)) return [];
  const [, first, last = first] = text.match(/^(\d+)(?:-(\d+))?$/) ?? [];
  const [min, max] = [Number(first), Number(last)];
  return min >= 1 && min <= max && max < 65_536 ? [min, max] : undefined;
}

function parseRemote(text: string): string[] | undefined {
  const cidr = parseCidr(text);
  return /^(all|any|anywhere|\*)$/i.test(text) ? ANYWHERE : cidr ? [cidr] : undefined;
}

/** One rule for each port range and remote. */
function rulesOf({ type = "", direction, ports, protocol, addresses, group, version }: Values) {
  const isService = type in SERVICES;
  const ranges = itemsOf(isService ? type : portItems(ports)).map(parsePorts);
  const remotes: Partial<Rule>[] = group
    ? (version ? [version] : ["IPv4", "IPv6"]).map((ethertype) => ({ ethertype, remote_group_id: group }))
    : itemsOf(addresses)
        .flatMap((it) => parseRemote(it) ?? [])
        .map((cidr) => ({ ethertype: `IPv${ipVersion(cidr)}`, remote_ip_prefix: cidr }));
  return (ranges.length ? ranges : [[]]).flatMap((range) =>
    remotes.map((remote) => ({
      direction,
      protocol: isService ? "tcp" : type === "any" ? undefined : protocol || type,
      port_range_min: range?.[0],
      port_range_max: range?.[1],
      ...remote,
    })),
  );
}

/** Existing rules are skipped, so that a form that failed halfway can be resubmitted. */
async function createRules(security_group_id: string, values: Values): Promise<void> {
  const rules = rulesOf(values);
  if (rules.length > RULES_MAX) throw failure(`These are ${rules.length} rules. Add at most ${RULES_MAX} at a time.`);
  let existing = 0;
  for (const rule of rules) {
    await post(network("security-group-rules"), { security_group_rule: { security_group_id, ...rule } }).catch(
      (error) => {
        if (!/has this rule already/.test(asApiError(error).message)) throw error;
        existing++;
      },
    );
  }
  if (existing === rules.length)
    throw failure(`The security group already has ${existing > 1 ? "these rules" : "this rule"}. Nothing was changed.`);
}

export const addRule = ({ id, project_id }: Pick<SecurityGroup, "id" | "project_id">, initial: Values = {}): Job => ({
  label: "Add rule",
  fields: [
    { name: "type", label: "Type", choices: TYPES, initial: initial.type ?? "22" },
    {
      name: "ports",
      label: "Ports",
      initial: initial.ports,
      hint: "Such as 8080, 9000-9100, or all.",
      when: ({ type }) => type === "tcp" || type === "udp",
      validate: (text) => eachIs(parsePorts, "a port from 1 to 65535, or an ascending range")(portItems(text)),
    },
    {
      name: "protocol",
      label: "Protocol",
      hint: "A name or a number, such as gre or 47.",
      when: ({ type }) => type === "other",
    },
    {
      name: "direction",
      label: "Direction",
      choices: { ingress: "Ingress (inbound)", egress: "Egress (outbound)" },
      initial: "ingress",
    },
    { name: "remote", label: "Remote", choices: { cidr: "IP addresses", group: "Security group" }, initial: "cidr" },
    {
      name: "addresses",
      label: "Addresses",
      initial: initial.addresses ?? "0.0.0.0/0",
      hint: "Addresses or CIDRs, separated by commas. 0.0.0.0/0 is any IPv4 address, ::/0 any IPv6 address.",
      when: ({ remote }) => remote === "cidr",
      validate: eachIs(parseRemote, "an IP address or a CIDR"),
    },
    {
      name: "group",
      label: "Security group",
      choices: choices.of("security group", { project_id }),
      when: ({ remote }) => remote === "group",
    },
    {
      name: "version",
      label: "IP version",
      choices: { IPv4: "IPv4", IPv6: "IPv6" },
      optional: "IPv4 and IPv6",
      when: ({ remote }) => remote === "group",
    },
  ],
  command: (values) =>
    rulesOf(values)
      .slice(0, RULES_MAX)
      .map((it) => {
        const options = {
          egress: it.direction === "egress",
          ethertype: it.ethertype === "IPv6" && it.ethertype,
          protocol: it.protocol ?? "any",
          "dst-port": [...new Set([it.port_range_min, it.port_range_max])].join(":"),
          "remote-ip": it.remote_ip_prefix,
          "remote-group": it.remote_group_id,
        };
        return cli("security group rule create", options, id);
      })
      .join("\n") || cli("security group rule create", {}, id),
  run: (values) => createRules(id, values),
  done: "Rule added.",
});

export const removeRule = ({ id }: Rule): Job => ({
  label: "Remove",
  removes: true,
  deletes: [{ path: network(`security-group-rules/${id}`) }],
  warning: "Traffic that no other rule allows is blocked immediately.",
  command: () => cli("security group rule delete", {}, id),
  run: () => remove(network(`security-group-rules/${id}`)),
  done: "Rule removed.",
});
