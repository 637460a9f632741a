// Whether the security groups of members admit their load balancer, and the rules that would.

import type { Interface } from "../../lib/connectivity";
import { cli } from "../../lib/format";
import { network, post } from "../../lib/http";
import { listResources } from "../../lib/lists";
import { useFetch } from "../../lib/load";
import type { Rule, SecurityGroup, Subnet } from "../../lib/openstack";
import { JobButton } from "../../parts/jobs";
import { type Balancer, type Endpoint, endpointOf } from "./types";

/** More members would not fit into a URL. */
const CHECKED_MAX = 100;

export type Source = Pick<Balancer, "project_id" | "vip_subnet_id"> & Partial<Balancer>;

interface Blocked {
  member: Endpoint;
  /** The group that would get the rule, if the port has one. */
  group: SecurityGroup | undefined;
  protocol: string;
  cidr: string;
}

/** The prefix of a canonical address or CIDR, in binary digits. */
function bits(cidr: string): string {
  const [address = "", length = 128] = cidr.split("/");
  const [radix, width] = address.includes(":") ? [16, 16] : [10, 8];
  const digits = (part: string) => parseInt(part, radix).toString(2).padStart(width, "0");
  const [head = "", tail = ""] = address.split("::").map((half) => half.replace(/\w+[.:]?/g, digits));
  return (head.padEnd(radix === 16 ? 128 - tail.length : 0, "0") + tail).slice(0, +length);
}
const ethertype = (address: string) => (address.includes(":") ? "IPv6" : "IPv4");

async function findBlocked(source: Source, poolProtocol: string, all: Endpoint[]): Promise<Blocked[]> {
  const members = all.slice(0, CHECKED_MAX).map((it) => ({ ...it, subnet_id: it.subnet_id ?? source.vip_subnet_id }));
  const [protocol, number] = poolProtocol === "UDP" ? ["udp", "17"] : ["tcp", "6"];
  const byIds = async <T,>(kind: "subnet" | "port" | "security group", ids: string[]) =>
    ids.length ? listResources<T>(kind, { id: [...new Set(ids)], limit: 1000 }) : [];
  if (!members.length) return [];
  const fixed_ips = [...new Set(members.flatMap((it) => [`ip_address=${it.address}`, `subnet_id=${it.subnet_id}`]))];
  const [ports, subnets, [vip]] = await Promise.all([
    listResources<Interface>("port", { project_id: source.project_id, fixed_ips, limit: 1000 }),
    byIds<Subnet>(
      "subnet",
      members.map((it) => it.subnet_id),
    ),
    byIds<Interface>("port", source.vip_port_id ? [source.vip_port_id] : []),
  ]);
  const groups = await byIds<SecurityGroup>(
    "security group",
    ports.flatMap((it) => it.security_groups),
  );
  return members.flatMap((member) => {
    const { address, subnet_id, protocol_port } = member;
    const port = ports.find((it) => it.fixed_ips.some((ip) => ip.ip_address === address && ip.subnet_id === subnet_id));
    const cidr = subnets.find((it) => it.id === subnet_id)?.cidr;
    if (!port?.port_security_enabled || !cidr) return [];
    // On other subnets it connects from a further port, with any address.
    const fromVip = subnet_id === source.vip_subnet_id;
    const admits = (rule: Rule) =>
      rule.direction === "ingress" &&
      rule.ethertype === ethertype(address) &&
      [protocol, number, null].includes(rule.protocol) &&
      (rule.port_range_min ?? 0) <= protocol_port &&
      protocol_port <= (rule.port_range_max ?? 65535) &&
      (rule.remote_group_id
        ? fromVip && vip?.security_groups.includes(rule.remote_group_id)
        : !rule.remote_address_group_id &&
          bits((fromVip && source.vip_address) || cidr).startsWith(bits(rule.remote_ip_prefix ?? "::/0")));
    const own = groups.filter((it) => port.security_groups.includes(it.id));
    if (own.some((it) => it.security_group_rules.some(admits))) return [];
    // The group `default` has the most other servers.
    return [{ member, protocol, cidr, group: own.find((it) => it.name !== "default") ?? own[0] }];
  });
}

const describe = ({ protocol, member, cidr, group }: Blocked) =>
  `${protocol.toUpperCase()} ${member.protocol_port} from ${cidr} in ${group?.name}`;

/** One for each distinct rule. */
const rulesFor = (blocked: Blocked[]) => [
  ...new Map(blocked.filter((it) => it.group).map((it) => [describe(it) + it.group?.id, it])).values(),
];

/** Adds the rules that are missing. It is safe to repeat. */
export async function admit(source: Source, poolProtocol: string, members: Endpoint[]): Promise<void> {
  for (const { group, protocol, cidr, member } of rulesFor(await findBlocked(source, poolProtocol, members))) {
    const security_group_rule = {
      security_group_id: group?.id,
      project_id: group?.project_id,
      description: "Load balancer",
      direction: "ingress",
      ethertype: ethertype(cidr),
      protocol,
      port_range_min: member.protocol_port,
      port_range_max: member.protocol_port,
      remote_ip_prefix: cidr,
    };
    await post(network("security-group-rules"), { security_group_rule });
  }
}

interface CheckProps {
  source: Source;
  protocol: string;
  members: Endpoint[];
}

function useBlocked({ source, protocol, members }: CheckProps) {
  const key = [source.vip_subnet_id, protocol, ...members.map(endpointOf)].join();
  return useFetch(key, ["security group", "port", "server"], () => findBlocked(source, protocol, members)).value;
}

/** The rules that a form would add. */
export function MissingRules(props: CheckProps) {
  const blocked = useBlocked(props);
  if (!blocked) return null;
  const rules = rulesFor(blocked).map(describe).join("; ");
  if (rules) return <bdi>The members would block the load balancer. This allows {rules}.</bdi>;
  return <>{blocked.length ? "A member has no security group, and admits nothing." : "No rule is missing."}</>;
}

export function BlockedNote(props: CheckProps) {
  const blocked = useBlocked(props) ?? [];
  const rules = rulesFor(blocked);
  const command = ({ protocol, member, cidr, group }: Blocked) =>
    cli("security group rule create", { protocol, "dst-port": member.protocol_port, "remote-ip": cidr }, group?.id);
  if (!blocked.length) return null;
  return (
    <p class="note warn">
      Security groups block the load balancer at{" "}
      {blocked
        .slice(0, 3)
        .map((it) => endpointOf(it.member))
        .join(", ")}
      {blocked.length > 3 && ` and ${blocked.length - 3} more`}.{" "}
      {!rules.length && "Add a security group to these servers."}
      <JobButton
        look="quiet"
        job={
          rules.length > 0 && {
            label: "Add rule",
            note: <bdi>Allows {rules.map(describe).join("; ")}, for all servers of the group.</bdi>,
            command: () => rules.map(command).join("\n"),
            run: () => admit(props.source, props.protocol, props.members),
            done: "Rule added.",
          }
        }
      />
    </p>
  );
}
