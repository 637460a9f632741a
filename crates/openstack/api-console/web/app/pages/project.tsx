// The current project: its quota and members, and the tabs for access and usage.

import { cli, nameList } from "../lib/format";
import { get, identity } from "../lib/http";
import { useFetch } from "../lib/load";
import type { NamedResource } from "../lib/openstack";
import type { RouteProps } from "../lib/sections";
import { isOperator, me } from "../lib/session";
import { nameColumn } from "../parts/columns";
import { currentTab, type Tab, Tabbed } from "../parts/detail";
import { LocalList } from "../parts/list";
import { Page, Section, When } from "../parts/page";
import { Meters, useQuota } from "../parts/quota";
import { Credentials } from "./project/credentials";
import { Keys } from "./project/keys";
import { Usage } from "./usage";

type Member = NamedResource & { roles: Set<string> };

interface Assignment {
  user?: NamedResource;
  group?: NamedResource;
  role: NamedResource;
}

/** The groups of directories and providers have SHA-256 ids. */
const EXTERNAL_ID_LENGTH = 64;

/** Groups are resolved to their users, unless one is external: that may have the whole company. */
async function listAssignments(project: string | undefined): Promise<Assignment[]> {
  const list = async (effective: boolean) => {
    const path = identity("role_assignments", { "scope.project.id": project, include_names: true, effective });
    return (await get<{ role_assignments: Assignment[] }>(path)).role_assignments;
  };
  const direct = await list(false);
  return direct.some((it) => it.group?.id.length === EXTERNAL_ID_LENGTH) ? direct : list(true);
}

function Members() {
  const { project, user, roles } = me();
  const topics = ["role assignment", "membership", "user"];
  // A refused request would appear in the project's audit log.
  const mayList = isOperator() || roles.includes("admin");
  const loaded = useFetch(mayList ? project?.id : undefined, topics, () => listAssignments(project?.id));
  const isHidden = !mayList || loaded.error?.status === 403;
  const members = new Map<string, Member>(isHidden ? [[user.id, { ...user, roles: new Set(roles) }]] : []);
  for (const { user: person, group, role } of loaded.value ?? []) {
    const member = person ?? { id: `${group?.id}`, name: `${group?.name} (group)` };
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
