// The fields, jobs and tables that providers and directories share.

import { operatorCli } from "../../lib/format";
import { cell, post } from "../../lib/http";
import type { Field, Values } from "../../parts/fields";
import type { Job } from "../../parts/jobs";
import { Table } from "../../parts/table";
import { textColumn } from "../identity/common";
import { type Grant, Outcome, type SetupOutcome } from "./reports";

/** The name of both the command and the route. */
export type Backend = "sso" | "ldap";

export interface Access {
  grants: Grant[];
  operators: string[];
  read_only_operators: string[];
}

export const TOPICS = ["identity provider", "mapping", "domain configuration", "role assignment", "operator role"];
export const OPERATOR_ROLES = { "read-only": "Read-only operator", full: "Full operator" };

/** A list as people type it. */
export const splitWords = (text = "") => text.split(/[\s,]+/).filter(Boolean);

/** The fields that differ from their initial values. The cell leaves the other settings unchanged. */
export const selectChanged = (fields: Field[], values: Values): Values =>
  Object.fromEntries(
    fields.filter((it) => values[it.name] !== (it.initial ?? "")).map((it) => [it.name, values[it.name]]),
  );

export const nameField = (taken: string[]): Field => ({
  name: "name",
  label: "Name",
  placeholder: "corp",
  hint: "Also the name of the users' domain.",
  validate: (name) => taken.some((it) => it.toLowerCase() === name.toLowerCase()) && "This name is taken.",
});

export const caField = (isStored: boolean | undefined): Field => ({
  name: "ca_certificates",
  label: "CA certificates",
  kind: "lines",
  optional: true,
  placeholder: isStored ? "Unchanged" : "In PEM. Empty: the CAs of the control hosts",
});

const isForProject = ({ access }: Values) => access === "project";

export const ACCESS_FIELDS: Field[] = [
  { name: "group", label: "Group", placeholder: "developers", hint: "As your company names it." },
  {
    name: "access",
    label: "Access",
    choices: { project: "A role in a project", ...OPERATOR_ROLES },
    initial: "project",
  },
  { name: "role", label: "Role", initial: "member", when: isForProject },
  {
    name: "project",
    label: "Project",
    when: isForProject,
    hint: "Created in the users' domain if it is missing. For another domain, enter DOMAIN/PROJECT.",
  },
];

/** The request's part for the values of `ACCESS_FIELDS`. */
export const toAccess = ({ group = "", access, role = "", project = "" }: Values): Access => ({
  grants: access === "project" ? [{ group, role, project }] : [],
  operators: access === "full" ? [group] : [],
  read_only_operators: access === "read-only" ? [group] : [],
});

/** The command's options for the same values. */
export const toAccessOptions = ({ group, access, role, project }: Values) => ({
  grant: group && access === "project" && `${group}=${role}@${project}`,
  operator: access === "full" && group,
  "read-only-operator": access === "read-only" && group,
});

/** Changes settings. Warnings open a dialog. */
export async function saveSettings(backend: Backend, request: object) {
  const outcome = await post<SetupOutcome>(cell(backend), request);
  return outcome.warnings?.length ? <Outcome {...outcome} /> : undefined;
}

export const groupAddition = (backend: Backend, name: string): Job => ({
  label: "Add group",
  fields: ACCESS_FIELDS,
  command: (values) => operatorCli(`${backend} set`, toAccessOptions(values), name),
  run: (values) => saveSettings(backend, { name, add: toAccess(values) }),
  done: "Role assigned.",
});

export const removal = (backend: Backend, name: string): Job => ({
  label: "Remove",
  removes: true,
  confirm: true,
  warning:
    "Its users lose access at once, including operators and application credentials. Projects and their resources remain.",
  command: () => operatorCli(`${backend} remove`, {}, name),
  run: () => post(cell(`${backend}/remove`), { name }),
  done: `Removed ${name}.`,
});

export function AccessTable({ backend, name, access }: { backend: Backend; name: string; access: Access | null }) {
  const toRows = (groups: string[] | undefined, kind: keyof typeof OPERATOR_ROLES) =>
    (groups ?? []).map((group) => ({ group, access: kind, role: OPERATOR_ROLES[kind] }));
  const rows: Values[] = [
    ...(access?.grants ?? []).map((it) => ({ ...it, access: "project" })),
    ...toRows(access?.operators, "full"),
    ...toRows(access?.read_only_operators, "read-only"),
  ];
  const revocation = (row: Values): Job => ({
    label: "Revoke",
    removes: true,
    // Concurrent changes of one mapping conflict.
    bulk: false,
    warning: "The group's members lose this role at once.",
    command: () =>
      operatorCli(
        `${backend} set`,
        { revoke: toAccessOptions(row).grant, "revoke-operator": !isForProject(row) && row.group },
        name,
      ),
    run: () => saveSettings(backend, { name, remove: toAccess(row) }),
    done: "Role revoked.",
  });
  return (
    <Table<Values>
      label={`Groups of ${name}`}
      rows={rows}
      id={(it) => JSON.stringify(it)}
      name={(it) => `${it.group} as ${it.role}`}
      jobs={(it) => [revocation(it)]}
      empty="No group has a role."
      columns={[
        { ...textColumn<Values>("Group", "group"), kind: "name" },
        { ...textColumn<Values>("Role", "role"), kind: "text" },
        { ...textColumn<Values>("Project", "project"), kind: "text" },
      ]}
    />
  );
}
