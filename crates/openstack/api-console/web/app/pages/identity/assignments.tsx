// Role assignments: of a project, a user or a role.

import { cli } from "../../lib/format";
import { identity, put, remove } from "../../lib/http";
import { linkTo } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import { useGet } from "../../lib/load";
import type { NamedResource } from "../../lib/openstack";

import type { Field, Values } from "../../parts/fields";
import type { Job } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { accountField, unselected } from "./common";

type Named = NamedResource & { domain?: NamedResource };
type Side = "project" | "user" | "role";

interface Assignment {
  user?: Named;
  group?: Named;
  role: Named;
  scope: { project?: Named; domain?: Named; "OS-INHERIT:inherited_to"?: string };
  links: { assignment: string };
}

export const ROLE: Field = {
  name: "role",
  label: "Role",
  // The first is the default.
  choices: async (q) =>
    (await listResources<NamedResource>("role", { name__icontains: q.trim(), sort_key: "name", limit: 1000 })).sort(
      (one, other) => +(other.name === "member") - +(one.name === "member"),
    ),
  hint: "A member changes the project's resources, and a reader views them. An admin controls all projects.",
};

export const grant = ({ project, user, role }: Values) =>
  put(identity(`projects/${project}/users/${user}/roles/${role}`));
export const grantCommand = ({ project, user, role }: Values) =>
  cli("role add", { project: project || "PROJECT", user: user || "USER" }, role);

/** Asks for the two sides other than `side`. */
export const granting = (side: Side, id: string): Job => ({
  label: side === "project" ? "Add member" : "Assign role",
  fields: [
    side !== "user" && unselected(accountField("user", "User")),
    side !== "project" && unselected(accountField("project", "Project")),
    side !== "role" && ROLE,
  ],
  command: (values) => grantCommand({ ...values, [side]: id }),
  run: (values) => grant({ ...values, [side]: id }),
  done: "Role assigned.",
});

const actorOf = (it: Assignment) => (it.user ?? it.group) as Named;
const scopeOf = ({ scope }: Assignment) => scope.project?.name ?? scope.domain?.name ?? "System";
const isInherited = (it: Assignment) => "OS-INHERIT:inherited_to" in it.scope;

function revocation(it: Assignment): Job | false {
  const { user, group, role, scope } = it;
  const isNeededByOperators =
    user?.name === "admin" && user.domain?.id === "default" && role.name === "admin" && scope.project?.name === "admin";
  const target = { project: scope.project?.id, domain: scope.domain?.id, system: "system" in scope && "all" };
  return (
    !isNeededByOperators && {
      label: "Remove",
      warning: "The role's rights end at once. Without another role in a project, so do the user's sessions in it.",
      removes: true,
      command: () =>
        cli("role remove", { ...target, user: user?.id, group: group?.id, inherited: isInherited(it) }, role.id),
      run: () => remove(identity(it.links.assignment.replace(/^.*?\/identity\/v3\//, ""))),
      done: "Role removed.",
    }
  );
}

/** The list has the names, so these links need no lookup. */
function Party({ kind, it, remark }: { kind: Side | "group" | "domain"; it: Named; remark?: string | false }) {
  const [href, name] = [linkTo(kind, it.id), <bdi>{it.name}</bdi>];
  const remarks = [!href && kind, it.domain?.id !== "default" && it.domain?.name, remark].filter(Boolean).join(", ");
  return (
    <>
      {href ? <a href={href}>{name}</a> : name} <small>{remarks && <bdi>{remarks}</bdi>}</small>
    </>
  );
}

const FILTERS = { project: "scope.project.id", user: "user.id", role: "role.id" };
const TITLES = { project: "Members", user: "Roles", role: "Assignments" };
const EMPTY = {
  project: "No user has a role in this project. Add a member.",
  user: "This user has no role of its own. Assign one to give it access to a project.",
  role: "This role is not assigned.",
};

export const assignmentsCommand = (side: Side, id: string) => cli("role assignment list", { names: true, [side]: id });

export function Assignments({ side, id }: { side: Side; id: string }) {
  const path = identity("role_assignments", { [FILTERS[side]]: id, include_names: true });
  const loaded = useGet<{ role_assignments: Assignment[] }>(path, ["role assignment", "user", "project", "role"]);
  const scope = (it: Assignment) => {
    const { project, domain } = it.scope;
    const target = project ?? domain;
    const remark = isInherited(it) && "inherited by its projects";
    return target ? <Party kind={project ? "project" : "domain"} it={target} remark={remark} /> : "System";
  };
  return (
    <LocalList
      title={TITLES[side]}
      noun="assignment"
      rows={loaded.value?.role_assignments}
      loaded={loaded}
      id={(it) => it.links.assignment}
      name={(it) => `${actorOf(it).name} as ${it.role.name} in ${scopeOf(it)}`}
      texts={(it) => [actorOf(it).name, it.role.name, scopeOf(it)]}
      empty={EMPTY[side]}
      create={granting(side, id)}
      jobs={(it) => [revocation(it)]}
      columns={[
        side !== "user" && {
          name: "User",
          kind: "name",
          sort: (it) => actorOf(it).name,
          cell: (it) => <Party kind={it.user ? "user" : "group"} it={actorOf(it)} />,
        },
        side !== "project" && { name: "Project", ...(side === "user" && { kind: "name" }), sort: scopeOf, cell: scope },
        side !== "role" && {
          name: "Role",
          sort: (it) => it.role.name,
          cell: (it) => (
            <Party kind="role" it={it.role} remark={side === "project" && isInherited(it) && "in subprojects"} />
          ),
        },
      ]}
    />
  );
}
