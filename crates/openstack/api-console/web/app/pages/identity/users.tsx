// All users, and the page of one.

import { cli, nameList } from "../../lib/format";
import { identity } from "../../lib/http";
import { createResource, linkTo } from "../../lib/kinds";
import { useGet } from "../../lib/load";
import type { NamedResource } from "../../lib/openstack";
import type { RouteProps } from "../../lib/sections";
import { nameColumn } from "../../parts/columns";
import { Detail } from "../../parts/detail";
import type { Field } from "../../parts/fields";
import { type Job, notifyError, type Offers } from "../../parts/jobs";
import { ListPage } from "../../parts/list";
import { Facts, Section } from "../../parts/page";
import { NAME, update } from "../../parts/standard-jobs";
import { Name } from "../../parts/values";
import { Assignments, grant, grantCommand, ROLE } from "./assignments";
import {
  type Account,
  accountField,
  DOMAIN,
  DOMAIN_COLUMN,
  ENABLED,
  ENABLED_FILTER,
  editing,
  enabledState,
  erasure,
  isOperatorAccount,
  operatorNote,
  textColumn,
  toggling,
} from "./common";

type User = Account & { default_project_id?: string | null; password_expires_at: string | null };

const SECRET = { kind: "password", autocomplete: "new-password" } as const;
const PASSWORD: Field[] = [
  { ...SECRET, name: "password", label: "Password" },
  {
    ...SECRET,
    name: "repeated",
    label: "Confirm password",
    validate: (text, { password }) => text !== password && "The passwords differ.",
  },
];

const newUser: Job = {
  label: "New user",
  fields: [
    NAME,
    ...PASSWORD,
    { name: "email", label: "Email", optional: true },
    DOMAIN,
    { ...accountField("project", "Project"), optional: true },
    { ...ROLE, when: (values) => values.project },
  ],
  command: ({ name, email, domain, project, role }) =>
    cli("user create", { domain, email, project, "password-prompt": true }, name) +
    (project ? `\n${grantCommand({ project, role, user: name })}` : ""),
  async run({ name, password, email, domain, project, role }) {
    const user = await createResource("user", {
      name,
      password,
      email,
      domain_id: domain,
      default_project_id: project || null,
    });
    // The user exists now, and its page offers this step again.
    if (project) await grant({ project, role, user: user.id }).catch(notifyError);
    return user;
  },
  done: "User created.",
  next: ({ id }: Account) => linkTo("user", id),
};

const jobs = (it: Account): Offers => [
  editing("user", it),
  {
    ...update(
      "user",
      it,
      "Set password",
      PASSWORD,
      ({ password }) => ({ password }),
      () => ({ "password-prompt": true }),
    ),
    warning: isOperatorAccount(it)
      ? "This logs out all operators, including you, and the password in the cell's clouds.yaml stops working."
      : "The user's sessions and tokens end at once.",
  },
  toggling("user", it, "The user's sessions end at once, and its application credentials stop working."),
  !isOperatorAccount(it) &&
    erasure("user", it, "Its roles and application credentials are deleted. Its servers remain in their projects."),
];

export const Users = () => (
  <ListPage<Account>
    kind="user"
    create={newUser}
    jobs={jobs}
    filters={[ENABLED_FILTER]}
    empty="Create a user, and give it a role in a project."
    columns={[nameColumn("user"), ENABLED, textColumn("Email", "email"), DOMAIN_COLUMN]}
  />
);

function Overview({ user }: { user: User }) {
  const { id, default_project_id: project } = user;
  const groups = useGet<{ groups: NamedResource[] }>(identity(`users/${id}/groups`, { limit: 50 }), [
    "membership",
    "group",
  ]);
  return (
    <>
      {operatorNote("user", user)}
      <Section title="Details">
        <Facts
          facts={{
            Email: user.email,
            Description: user.description,
            Domain: <Name kind="domain" id={user.domain_id} />,
            "Default project": project && <Name kind="project" id={project} />,
            Groups: nameList(groups.value?.groups.map((it) => it.name)),
            "Password expires": user.password_expires_at?.slice(0, 10),
            ID: <code>{id}</code>,
          }}
        />
      </Section>
      <Assignments side="user" id={id} />
    </>
  );
}

export const UserPage = ({ id }: RouteProps) => (
  <Detail<User> kind="user" id={id} status={enabledState} jobs={jobs}>
    {(it) => <Overview user={it} />}
  </Detail>
);
