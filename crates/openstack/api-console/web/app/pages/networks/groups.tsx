// Security groups and their rules.

import { here, useQuery } from "../../lib/address";
import { option, quoted } from "../../lib/format";
import { network, post, remove } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { Rule, SecurityGroup } from "../../lib/openstack";
import { isOperator, mayChange } from "../../lib/session";
import { type Job, JobButton } from "../../parts/jobs";
import { Empty, Section, When } from "../../parts/page";
import { Table } from "../../parts/table";
import { Name } from "../../parts/values";

const GROUPS_SHOWN = 10;

const create: Job = {
  label: "New security group",
  fields: [{ name: "name", label: "Name" }],
  command: ({ name = "" }) => `openstack security group create -- ${quoted(name || "NAME")}`,
  run: ({ name = "" }) => post(network("security-groups"), { security_group: { name: name.trim() } }),
  done: "The security group is created.",
};

function addRule(group: SecurityGroup): Job {
  const ends = (ports = "") =>
    ports
      .trim()
      .split(/\s*[-–:]\s*/)
      .filter(Boolean);
  const version = (from = "") => (from.includes(":") ? "IPv6" : "IPv4");
  return {
    label: "Add rule",
    subject: group.name,
    fields: [
      { name: "protocol", label: "Protocol", choices: { tcp: "TCP", udp: "UDP", icmp: "Ping (ICMP)" } },
      {
        name: "ports",
        label: "Port",
        initial: "22",
        optional: true,
        hint: "A port, a range like 8000-8100, or empty for all. Ignored for ICMP.",
      },
      {
        name: "from",
        label: "From",
        initial: "0.0.0.0/0",
        hint: "A CIDR. 0.0.0.0/0 is any IPv4 address, ::/0 any IPv6 address.",
      },
    ],
    command: ({ protocol, ports, from }) =>
      `openstack security group rule create${option("protocol", protocol)}${option("dst-port", protocol === "icmp" ? "" : ends(ports).join(":"))} --ethertype ${version(from)}${option("remote-ip", from)} ${group.id}`,
    run: ({ protocol, ports, from = "" }) => {
      const [min = null, max = min] = protocol === "icmp" ? [] : ends(ports);
      const where = {
        security_group_id: group.id,
        project_id: group.project_id,
        direction: "ingress",
        ethertype: version(from),
      };
      return post(network("security-group-rules"), {
        security_group_rule: {
          ...where,
          protocol,
          port_range_min: min,
          port_range_max: max,
          remote_ip_prefix: from.trim(),
        },
      });
    },
    done: "The rule is added.",
  };
}

function describeRule({ protocol, port_range_min: min, port_range_max: max, ethertype }: Rule): string {
  const ports =
    min === null ? "" : protocol?.includes("icmp") ? ` type ${min}` : ` ${min}${max === min ? "" : `–${max}`}`;
  return protocol ? `${protocol.toUpperCase()}${ports}${ethertype === "IPv6" ? ", IPv6" : ""}` : `All ${ethertype}`;
}

const removal = (rule: Rule): Job => ({
  label: "Remove",
  subject: describeRule(rule),
  warning: "Traffic that only this rule allows is blocked immediately.",
  command: () => `openstack security group rule delete ${rule.id}`,
  run: () => remove(network(`security-group-rules/${rule.id}`)),
  done: "The rule is removed.",
});

export function SecurityGroups() {
  const [{ after }] = useQuery();
  const loaded = useGet<{ security_groups: SecurityGroup[] }>(
    network("security-groups", { limit: GROUPS_SHOWN + 1, marker: after }),
    ["security group"],
  );
  const all = loaded.value?.security_groups ?? [];
  const remoteOf = (rule: Rule, own: string) => {
    if (rule.remote_address_group_id) return `address group ${rule.remote_address_group_id}`;
    if (!rule.remote_group_id) return rule.remote_ip_prefix ? <code>{rule.remote_ip_prefix}</code> : "anywhere";
    return rule.remote_group_id === own ? (
      "this group"
    ) : (
      <bdi>{all.find(({ id }) => id === rule.remote_group_id)?.name ?? rule.remote_group_id}</bdi>
    );
  };
  return (
    <>
      <When loaded={loaded}>
        {() =>
          all.length ? (
            all.slice(0, GROUPS_SHOWN).map((group) => (
              <Section
                key={group.id}
                title={group.name || group.id}
                actions={
                  <>
                    {isOperator() && (
                      <small>
                        <Name kind="project" id={group.project_id} />
                      </small>
                    )}
                    {mayChange() && <JobButton job={addRule(group)} />}
                  </>
                }
              >
                <Table
                  label={`Rules of ${group.name}`}
                  id={(it) => it.id}
                  empty="This group has no rules, and allows no traffic."
                  rows={group.security_group_rules.toSorted((one, other) =>
                    other.direction.localeCompare(one.direction),
                  )}
                  columns={[
                    { name: "Allows", kind: "half", cell: describeRule },
                    {
                      name: "Direction",
                      kind: "name",
                      cell: (rule) => (
                        <>
                          {rule.direction === "ingress" ? "ingress from " : "egress to "}
                          {remoteOf(rule, group.id)}
                        </>
                      ),
                    },
                    mayChange() && {
                      name: "Actions",
                      kind: "tools",
                      cell: (rule) => <JobButton job={removal(rule)} look="quiet" />,
                    },
                  ]}
                />
              </Section>
            ))
          ) : (
            <Empty>There are no security groups yet.</Empty>
          )
        }
      </When>
      <div class="actions">
        {after && <a href={here({ after: "" })}>First page</a>}
        {all.length > GROUPS_SHOWN && (
          <a href={here({ after: all[GROUPS_SHOWN - 1]?.id ?? "" })}>Next {GROUPS_SHOWN}</a>
        )}
        {mayChange() && <JobButton job={create} />}
      </div>
    </>
  );
}
