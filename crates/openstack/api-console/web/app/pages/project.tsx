// The current project: its quota and members, and the tabs for access and usage.

import { cli, nameList } from "../lib/format";
import { identity } from "../lib/http";
import { useGet } from "../lib/load";
import type { NamedResource } from "../lib/openstack";
import type { RouteProps } from "../lib/sections";
import { me } from "../lib/session";
import { nameColumn } from "../parts/columns";
import { currentTab, type Tab, Tabbed } from "../parts/detail";
import { LocalList } from "../parts/list";
import { Page, Section, When } from "../parts/page";
import { Meters, useQuota } from "../parts/quota";
import { Credentials } from "./project/credentials";
import { Keys } from "./project/keys";
import { Usage } from "./usage";

type Member = NamedResource & { roles: Set<string> };

function Members() {
  const { project, user, roles } = me();
  const path = identity("role_assignments", { "scope.project.id": project?.id, include_names: true, effective: true });
  const topics = ["role assignment", "membership", "user"];
  // A refused request would appear in the project's audit log.
  const mayList = roles.includes("admin");
  const loaded = useGet<{ role_assignments: { user: NamedResource; role: NamedResource }[] }>(
    mayList ? path : undefined,
    topics,
  );
  const isHidden = !mayList || loaded.error?.status === 403;
  const members = new Map<string, Member>(isHidden ? [[user.id, { ...user, roles: new Set(roles) }]] : []);
  for (const { user: member, role } of loaded.value?.role_assignments ?? []) {
    members.set(member.id, { ...member, roles: new Set(members.get(member.id)?.roles).add(role.name) });
  }
  return (
    <LocalList<Member>
      title="Members"
      loaded={isHidden ? { ...loaded, error: undefined } : loaded}
      rows={isHidden || loaded.value ? [...members.values()] : undefined}
      empty="No members."
      columns={[
        nameColumn(undefined, { name: "User" }),
        { name: "Roles", kind: "text", cell: (it) => <bdi>{nameList([...it.roles].sort())}</bdi> },
      ]}
    >
      {isHidden && <small>Your roles do not allow listing the other members.</small>}
    </LocalList>
  );
}

const Quota = () => (
  <>
    <Section title="Quota">
      <When loaded={useQuota()}>{(it) => <Meters amounts={Object.values(it)} />}</When>
    </Section>
    <Members />
  </>
);

export function Project({ id: part }: RouteProps) {
  const { project } = me();
  const tabs: Tab[] = [
    ["", "Overview", <Quota key="quota" />, cli("quota show --usage")],
    ["keys", "SSH keys", <Keys key="keys" />, cli("keypair list")],
    ["credentials", "Credentials", <Credentials key="credentials" />, cli("application credential list")],
    ["usage", "Usage", <Usage key="usage" project={project?.id} />],
  ];
  return (
    <Page
      title={project?.name ?? "Project"}
      beside={<code>{project?.id}</code>}
      command={currentTab(tabs, part)?.[3] ?? ""}
    >
      <Tabbed base="/project" part={part} tabs={tabs} />
    </Page>
  );
}
