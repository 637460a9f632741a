// The global roles, and the assignments of one.

import { here, useQuery } from "../../lib/address";
import type { NamedResource } from "../../lib/openstack";
import type { RouteProps } from "../../lib/sections";
import { nameColumn } from "../../parts/columns";
import { Detail } from "../../parts/detail";
import { JobButton, type Offers } from "../../parts/jobs";
import { ListPage } from "../../parts/list";
import { Empty, Section } from "../../parts/page";
import { creation, NAME } from "../../parts/standard-jobs";
import { Assignments, assignmentsCommand, granting } from "./assignments";
import { DESCRIPTION, erasure } from "./common";

type Role = NamedResource & { description: string | null };

/** The APIs check for these names, so the console does not delete them. */
const BUILT_IN = new Map([
  ["admin", "Controls all projects, wherever it is assigned"],
  ["manager", "Like member. On a domain, also manages its users and projects"],
  ["member", "Creates, changes and deletes a project's resources"],
  ["reader", "Views a project's resources"],
  ["service", "For calls between services"],
]);
const describe = (it: Role) => <bdi>{it.description || BUILT_IN.get(it.name)}</bdi>;

const described = ({ description }: Record<string, unknown>) => ({ description });
const newRole = {
  ...creation("role", [NAME, DESCRIPTION], described, described),
  note: <small>A new role grants no rights in Mainstay's own APIs. Other services can check for it.</small>,
};

const deleting = (it: Role): Offers => [
  !BUILT_IN.has(it.name) && erasure("role", it, "All assignments of the role are deleted too."),
];

export const Roles = () => (
  <ListPage<Role>
    kind="role"
    search="Filter by name"
    create={newRole}
    jobs={(it) => [granting("role", it.id), ...deleting(it)]}
    empty="A role gives a user rights in a project."
    columns={[nameColumn("role"), { name: "Description", kind: "text", cell: describe }]}
  />
);

export function RolePage({ id }: RouteProps) {
  const [{ all }] = useQuery();
  return (
    <Detail<Role> kind="role" id={id} jobs={deleting} command={assignmentsCommand("role", id)}>
      {(it) => (
        <>
          <p>{describe(it)}</p>
          {/* The API does not paginate assignments, and most users have one of these roles. */}
          {all || !["member", "reader"].includes(it.name) ? (
            <Assignments side="role" id={id} />
          ) : (
            <Section title="Assignments" actions={<JobButton job={granting("role", id)} />}>
              <Empty>
                <span>Most users have this role, so the list can be long.</span>
                <JobButton job={{ label: "Show assignments", anyRole: true, to: here({ all: "1" }) }} />
              </Empty>
            </Section>
          )}
        </>
      )}
    </Detail>
  );
}
