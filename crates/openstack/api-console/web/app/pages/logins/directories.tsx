// LDAP directories.

import { count, nameList, number, operatorCli } from "../../lib/format";
import { cell, post, withQuery } from "../../lib/http";
import type { Field, Values } from "../../parts/fields";
import { type Job, JobBar, offeredFor } from "../../parts/jobs";
import { Facts, Section } from "../../parts/page";
import {
  ACCESS_FIELDS,
  type Access,
  AccessTable,
  caField,
  groupAddition,
  nameField,
  removal,
  saveSettings,
  selectChanged,
  splitWords,
  toAccess,
  toAccessOptions,
} from "./common";
import { type LoginReport, Outcome, TestReport } from "./reports";

export interface Directory {
  name: string;
  domain_id: string;
  urls: string[];
  bind_dn: string;
  has_ca_certificates: boolean;
  base: string;
  options: Values;
  users: number;
  groups: number;
  access: Access | null;
}

interface SyncResult {
  users: number;
  groups: number;
  changes: number;
  warnings: string[];
}

/** With this `autocomplete`, browsers do not fill in the operator's own password. */
const SECRET = { kind: "password", autocomplete: "new-password", optional: true } as const;

const settingFields = (it?: Directory): Field[] => [
  {
    name: "urls",
    label: "Servers",
    initial: it?.urls.join(" "),
    placeholder: "ldaps://dc1.example.com ldaps://dc2.example.com",
  },
  {
    name: "bind_dn",
    label: "Bind DN",
    initial: it?.bind_dn,
    optional: true,
    hint: "An account that may read users and groups.",
  },
  { ...SECRET, name: "bind_password", label: "Bind password", placeholder: it ? "Unchanged" : "" },
  caField(it?.has_ca_certificates),
  { name: "base", label: "Base DN", initial: it?.base, optional: true, placeholder: "Detected" },
  {
    name: "user_filter",
    label: "User filter",
    initial: it?.options.user_filter,
    optional: true,
    placeholder: "All users",
  },
];

const toSettings = ({ urls, user_filter, ...others }: Values) => ({
  ...others,
  urls: splitWords(urls),
  options: { user_filter },
});

const toOptions = (changed: Values) => ({
  url: splitWords(changed.urls),
  "bind-dn": changed.bind_dn,
  "bind-password-file": changed.bind_password && "FILE",
  "ca-file": changed.ca_certificates && "FILE",
  base: changed.base,
  "user-filter": changed.user_filter,
});

export const newDirectory = (taken: string[]): Job => ({
  label: "Add directory",
  fields: [nameField(taken), ...settingFields(), ...ACCESS_FIELDS],
  command: (values) => operatorCli("ldap add", { ...toOptions(values), ...toAccessOptions(values) }, values.name),
  run: (values) =>
    saveSettings("ldap", {
      name: values.name,
      create: true,
      ...toSettings(selectChanged(settingFields(), values)),
      add: toAccess(values),
    }),
  done: "Directory added.",
});

function editing(it: Directory): Job {
  const fields = settingFields(it);
  return {
    label: "Edit",
    submit: "Save",
    fields,
    command: (values) => operatorCli("ldap set", toOptions(selectChanged(fields, values)), it.name),
    run: (values) => saveSettings("ldap", { name: it.name, ...toSettings(selectChanged(fields, values)) }),
    done: "Directory updated.",
  };
}

const testing = ({ name }: Directory): Job => ({
  label: "Test",
  fields: [
    { name: "user", label: "User", hint: "The name that the person types." },
    { ...SECRET, name: "password", label: "Password", placeholder: "Empty: not checked" },
  ],
  command: ({ user, password }) =>
    operatorCli("ldap test", { "password-file": password && "FILE" }, name, user || "USER"),
  async run({ user, password }) {
    const { report } = await post<{ report: LoginReport }>(cell("ldap/test"), {
      name,
      user,
      password: password || undefined,
    });
    return <TestReport report={report} attributes="Entry" />;
  },
  done: "Test finished.",
});

const synchronisation = ({ name }: Directory): Job => ({
  label: "Synchronise",
  note: "Reads the directory's users and groups now. The cell also does this periodically.",
  command: () => operatorCli("ldap sync", {}, name),
  async run() {
    const { users, groups, changes, warnings } = await post<SyncResult>(cell("ldap/sync"), { name });
    const summary = `Read ${count(users, "user")} and ${count(groups, "group")}, with ${count(changes, "change")}`;
    return <Outcome changes={[summary]} warnings={warnings} />;
  },
  done: "Directory synchronised.",
});

export function DirectoryCard({ directory: it }: { directory: Directory }) {
  const jobs = offeredFor(it, [
    testing(it),
    groupAddition("ldap", it.name),
    editing(it),
    synchronisation(it),
    removal("ldap", it.name),
  ]);
  return (
    <Section title={`Directory ${it.name}`} actions={<JobBar jobs={jobs} subject={it.name} />}>
      <Facts
        facts={{
          Servers: nameList(it.urls),
          "Bind DN": it.bind_dn,
          "Base DN": it.base,
          "User filter": it.options.user_filter,
          Users: <a href={withQuery("/users", { domain_id: it.domain_id })}>{count(it.users, "user")}</a>,
          Groups: number(it.groups),
        }}
      />
      <AccessTable backend="ldap" name={it.name} access={it.access} />
    </Section>
  );
}
