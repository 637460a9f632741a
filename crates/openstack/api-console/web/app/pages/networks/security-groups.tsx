// Security groups, and one group with its rules and the servers that use it.

import { linkTo } from "../../lib/kinds";
import type { Port, Rule, SecurityGroup } from "../../lib/openstack";
import type { RouteProps } from "../../lib/sections";
import { CREATED, nameColumn, projectColumn, relatedColumn } from "../../parts/columns";
import { Detail } from "../../parts/detail";
import type { Job, Offers } from "../../parts/jobs";
import { List, ListPage, LocalList } from "../../parts/list";
import { creation, deletion, NAME, update } from "../../parts/standard-jobs";
import { Name } from "../../parts/values";
import { isOwn, PORT_COLUMNS } from "./common";
import { addRule, describeRule, portsOf, protocolOf, removeRule, serviceOf } from "./rules";

const DESCRIPTION = { name: "description", label: "Description", optional: true } as const;

const newGroup = (): Job => ({
  ...creation(
    "security group",
    [NAME, DESCRIPTION],
    ({ description }) => ({ description }),
    ({ description }) => ({ description }),
  ),
  next: ({ id }: SecurityGroup) => linkTo("security group", id),
});

/** The API neither renames nor deletes a project's default group. */
const jobsOf = (group: SecurityGroup): Offers =>
  isOwn(group) && group.name !== "default"
    ? [
        update("security group", group, "Edit", [
          { ...NAME, initial: group.name },
          { ...DESCRIPTION, initial: group.description },
        ]),
        {
          ...deletion(
            "security group",
            group,
            "Its rules are deleted too, and so are other groups' rules that refer to it.",
          ),
          fixes: ({ status }) => [status === 409 && { label: "Show what uses it", to: `/security-groups/${group.id}` }],
        },
      ]
    : [];

/** Such as "SSH, TCP 8080, 2 more". */
function ingressOf({ id, security_group_rules: rules }: SecurityGroup): string {
  const word = (it: Rule) =>
    serviceOf(it) ||
    (it.protocol
      ? `${protocolOf(it)} ${portsOf(it)}`.trim()
      : `All${it.remote_group_id === id ? " within the group" : ""}`);
  const sorted = rules
    .filter((it) => it.direction === "ingress")
    .sort((one, other) => (one.port_range_min ?? 1e5) - (other.port_range_min ?? 1e5));
  const words = [...new Set(sorted.map(word))];
  return `${words.slice(0, 3).join(", ") || "None"}${words.length > 3 ? ` and ${words.length - 3} more` : ""}`;
}

export const SecurityGroups = () => (
  <ListPage<SecurityGroup>
    kind="security group"
    create={newGroup()}
    empty="No security groups yet."
    jobs={(it) => [isOwn(it) && addRule(it), ...jobsOf(it)]}
    columns={[
      nameColumn("security group"),
      { name: "Ingress", cell: ingressOf },
      { name: "Rules", kind: "wide", cell: (it) => it.security_group_rules.length },
      { name: "Description", kind: "wider", cell: (it) => <bdi>{it.description}</bdi> },
      projectColumn(),
      CREATED,
    ]}
  />
);

function Remote({ rule, group }: { rule: Rule; group: string }) {
  const { remote_group_id: id, remote_ip_prefix: cidr, remote_address_group_id: addresses, ethertype } = rule;
  if (cidr && !cidr.endsWith("/0")) return <code>{cidr}</code>;
  return (
    <>
      {id === group ? (
        "This group"
      ) : id ? (
        <Name kind="security group" id={id} />
      ) : addresses ? (
        `Address group ${addresses.slice(0, 8)}`
      ) : (
        "Anywhere"
      )}{" "}
      <small>{ethertype}</small>
    </>
  );
}

const remoteOf = (it: Rule) => `${it.remote_ip_prefix ?? it.remote_group_id ?? ""} ${it.ethertype}`;

export const SecurityGroupPage = ({ id }: RouteProps) => (
  <Detail<SecurityGroup> kind="security group" id={id} jobs={jobsOf}>
    {(group) => (
      <>
        {group.description && (
          <p>
            <bdi>{group.description}</bdi>
          </p>
        )}
        <LocalList<Rule>
          title="Rules"
          noun="rule"
          search="Filter by protocol, port or address"
          rows={group.security_group_rules}
          name={describeRule}
          texts={(it) => [describeRule(it), remoteOf(it), serviceOf(it) || ""]}
          create={isOwn(group) && addRule(group)}
          empty="No rules, so this group allows no traffic."
          jobs={(it) => [isOwn(group) && removeRule(it)]}
          columns={[
            {
              name: "Direction",
              sort: (it) => `${+(it.direction === "egress")} ${portsOf(it)} ${remoteOf(it)}`,
              cell: (it) => (it.direction === "ingress" ? "Ingress" : "Egress"),
            },
            {
              name: "Traffic",
              sort: (it) => `${protocolOf(it)} ${portsOf(it)}`,
              cell: (it) => (
                <>
                  {protocolOf(it)} {portsOf(it)} <small class="wide">{serviceOf(it)}</small>
                </>
              ),
            },
            {
              name: "Remote",
              kind: "name",
              sort: remoteOf,
              cell: (it) => (
                <span style={{ whiteSpace: "normal" }}>
                  <Remote rule={it} group={id} />
                </span>
              ),
            },
          ]}
        />
        <List<Port>
          kind="port"
          title="Used by"
          search="Filter by address or MAC"
          query={{ security_groups: id }}
          empty="No server uses this group yet. Add it on a server's page."
          columns={PORT_COLUMNS.toSpliced(
            2,
            1,
            relatedColumn("Network", "network", (it) => it.network_id),
          )}
        />
      </>
    )}
  </Detail>
);
