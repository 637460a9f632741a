// All users, and the page of one.

import { SOURCES } from "../../lib/account";
import { cli, nameList } from "../../lib/format";
import { identity } from "../../lib/http";
import { createResource, linkTo } from "../../lib/kinds";
import { useGet } from "../../lib/load";
import type { NamedResource } from "../../lib/openstack";
import type { RouteProps } from "../../lib/sections";
import { mayChange } from "../../lib/session";
import { nameColumn } from "../../parts/columns";
import { Detail } from "../../parts/detail";
import { type Job, notifyError, type Offers } from "../../parts/jobs";
import { ListPage } from "../../parts/list";
import { Facts, Section } from "../../parts/page";
import { withConfirmation } from "../../parts/password-fields";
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
import { type MfaOptions, SecondFactor } from "./second-factor";

type User = Account & { default_project_id?: string | null; password_expires_at: string | null; options: MfaOptions };

const PASSWORD = withConfirmation({ name: "password", label: "Password" });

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
  !it.source && editing("user", it),
  !it.source && {
    ...update(
      "user",
      it,
      "Set password",
      PASSWORD,
      ({ password }) => ({ password }),
      () => ({ "password-prompt": true }),
    ),
    warning: isOperatorAccount(it)
      ? "This ends all emergency logins, and the password in the cell's clouds.yaml stops working."
      : "The user's sessions and tokens end at once.",
  },
  it.source !== "ldap" &&
    toggling("user", it, "The user's sessions end at once, and its application credentials stop working."),
  !isOperatorAccount(it) &&
    !(it.source === "ldap" && it.enabled) &&
    erasure("user", it, "Its roles and application credentials are deleted. Its servers remain in their projects."),
];

export const Users = () => (
  <ListPage<Account>
    kind="user"
    create={newUser}
    jobs={jobs}
    filters={[ENABLED_FILTER, { name: "domain_id", label: "Domain", kind: "domain" }]}
    empty="Create a user, and give it a role in a project."
    columns={[
      nameColumn("user"),
      ENABLED,
      { name: "Source", cell: (it) => SOURCES[it.source ?? "local"] },
      textColumn("Email", "email"),
      DOMAIN_COLUMN,
    ]}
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
      {user.source && (
        <p class="note">
          {user.source === "ldap" ? "An LDAP directory" : "An identity provider"} manages this user's name, password and
          groups.
        </p>
      )}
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
      {!user.source && mayChange() && <SecondFactor user={user} mayRequire={!isOperatorAccount(user)} />}
    </>
  );
}

export const UserPage = ({ id }: RouteProps) => (
  <Detail<User> kind="user" id={id} status={enabledState} jobs={jobs}>
    {(it) => <Overview user={it} />}
  </Detail>
);
