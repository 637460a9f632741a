// The users and groups with the operator role.

import { capital, nameList, operatorCli } from "../../lib/format";
import { cell, post } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { NamedResource } from "../../lib/openstack";
import { nameColumn } from "../../parts/columns";
import { type Values, valuesOf } from "../../parts/fields";
import type { Job } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { accountField, textColumn, unselected } from "../identity/common";
import { OPERATOR_ROLES } from "./common";
import { Outcome } from "./reports";

interface Operator extends NamedResource {
  kind: "user" | "group";
  domain: string;
  role: keyof typeof OPERATOR_ROLES;
  providers: string[];
}

const toHolder = ({ user, group }: Values) => ({ name: user || group, is_group: Boolean(group) });

const toCommand = (verb: string, { user, group }: Values, options = {}) =>
  operatorCli(`operator ${verb}`, { group, ...options }, ...(group ? [] : [user || "USER"]));

const assignment = (providers: string[]): Job => ({
  label: "Add operator",
  fields: [
    { name: "kind", label: "Type", choices: { user: "User", group: "Group" }, initial: "user" },
    { ...unselected(accountField("user", "User")), when: ({ kind }) => kind === "user" },
    { ...unselected(accountField("group", "Group")), when: ({ kind }) => kind === "group" },
    {
      name: "role",
      label: "Role",
      choices: OPERATOR_ROLES,
      initial: "read-only",
      hint: "It applies to the whole cell, and replaces an earlier operator role.",
    },
    providers.length > 0 && {
      name: "providers",
      label: "Providers",
      choices: Object.fromEntries(providers.map((it) => [it, it])),
      multiple: true,
      optional: true,
      hint: "The providers whose logins may use this role.",
    },
  ],
  command: (values) =>
    toCommand("add", values, { "read-only": values.role !== "full", provider: valuesOf(values.providers) }),
  async run(values) {
    const request = {
      holder: toHolder(values),
      is_read_only: values.role !== "full",
      providers: valuesOf(values.providers),
    };
    const { notes } = await post<{ notes: string[] }>(cell("operators"), request);
    return notes.length > 0 && <Outcome changes={[]} warnings={notes} />;
  },
  done: "Operator added.",
});

const revocation = ({ kind, id }: Operator): Job => ({
  label: "Revoke",
  removes: true,
  warning: "Operator access ends at once, also if it is your own. The emergency login on a control host remains.",
  command: () => toCommand("remove", { [kind]: id }),
  run: () => post(cell("operators/remove"), { holder: toHolder({ [kind]: id }) }),
  done: "Role revoked.",
});

export function Operators({ providers }: { providers: string[] }) {
  const loaded = useGet<{ operators: Operator[] }>(cell("operators"), ["operator role"]);
  return (
    <LocalList<Operator>
      title="Operators"
      noun="operator"
      loaded={loaded}
      rows={loaded.value?.operators}
      create={assignment(providers)}
      jobs={(it) => [revocation(it)]}
      empty="No user or group has the operator role, so only the emergency login opens these pages."
      columns={[
        nameColumn(),
        { name: "Type", kind: "wide", sort: "kind", cell: (it) => capital(it.kind) },
        textColumn("Domain", "domain"),
        { name: "Role", sort: "role", cell: (it) => capital(it.role) },
        { name: "Providers", kind: "wider", cell: (it) => nameList(it.providers) },
      ]}
    />
  );
}
