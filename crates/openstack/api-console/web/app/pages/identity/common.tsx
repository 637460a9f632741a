// The columns, fields and jobs that projects, users and roles share.

import type { Source } from "../../lib/account";
import { CHOICES_MAX, type Choices, of } from "../../lib/choices";
import { listResources, pageOf } from "../../lib/lists";
import type { NamedResource } from "../../lib/openstack";
import { relatedColumn } from "../../parts/columns";
import type { Field } from "../../parts/fields";
import type { Job } from "../../parts/jobs";
import { deletion, update } from "../../parts/standard-jobs";
import type { Column } from "../../parts/table";
import { State } from "../../parts/values";

/** A project or a user. */
export interface Account extends NamedResource {
  domain_id: string;
  enabled: boolean;
  description?: string | null;
  email?: string | null;
  /** Of an external user. */
  source?: Source;
}
type AccountKind = "project" | "user";

/** The emergency login acts as the user `admin` of the project `admin`, which are found by their names. */
export const isOperatorAccount = (it: Account) => it.name === "admin" && it.domain_id === "default";

export const operatorNote = (kind: AccountKind, it: Account) =>
  isOperatorAccount(it) && (
    <p class="note">The emergency login uses this {kind}, so the console does not rename, disable or delete it.</p>
  );

export const enabledState = ({ enabled }: Account) => (
  <State state={enabled ? "enabled" : "disabled"} tone={enabled ? "good" : "idle"} />
);
export const ENABLED: Column<Account> = { name: "Status", sort: "enabled", cell: enabledState };
export const DOMAIN_COLUMN = { ...relatedColumn<Account>("Domain", "domain", (it) => it.domain_id), sort: "domain_id" };
export const ENABLED_FILTER = { name: "enabled", label: "Status", options: { true: "Enabled", false: "Disabled" } };

export const textColumn = <T,>(name: string, key: keyof T): Column<T> => ({
  name,
  kind: "wide",
  cell: (it) => <bdi>{it[key] as string}</bdi>,
});

export const DOMAIN: Field = { name: "domain", label: "Domain", choices: of("domain"), initial: "default" };
export const DESCRIPTION: Field = { name: "description", label: "Description", optional: true };

/** Names are unique only within a domain, so an option names any domain but the default. */
export const accountField = (kind: AccountKind | "group", label: string): Field => {
  const choices: Choices = async (q) => {
    const name = q.trim();
    // In a large directory, a short name is a part of more names than the list shows.
    const [exact, page] = await Promise.all([
      name ? listResources<Account>(kind, { name, limit: CHOICES_MAX }) : [],
      pageOf<Account>(kind, { q }),
    ]);
    const rows = [...exact, ...page.rows.filter((it) => !exact.some(({ id }) => id === it.id))];
    const isForeign = (it: Account) => it.domain_id !== "default";
    const domains = rows.some(isForeign)
      ? await listResources<NamedResource>("domain", { limit: 20 * CHOICES_MAX })
      : [];
    const domainOf = (it: Account) => domains.find(({ id }) => id === it.domain_id)?.name ?? it.domain_id;
    return rows.map((it) => ({ id: it.id, name: isForeign(it) ? `${it.name} (${domainOf(it)})` : it.name }));
  };
  return { name: kind, label, choices, topics: [kind] };
};

/** A select without a default: a wrong one would grant access. */
export const unselected = (field: Field): Field => ({ ...field, placeholder: "Choose…" });

export const editing = (kind: AccountKind, it: Account) =>
  update(kind, it, "Edit", [
    !isOperatorAccount(it) && { name: "name", label: "Name", initial: it.name },
    kind === "user" && { name: "email", label: "Email", optional: true, initial: it.email ?? "" },
    { ...DESCRIPTION, initial: it.description ?? "" },
  ]);

export function toggling(kind: AccountKind, it: Account, warning: string): Job | false {
  const [label, enabled] = it.enabled ? ["Disable", false] : ["Enable", true];
  const job = update(
    kind,
    it,
    label,
    [],
    () => ({ enabled }),
    () => ({ [label.toLowerCase()]: true }),
  );
  const { fields: _, ...immediate } = job;
  return !isOperatorAccount(it) && { ...immediate, warning: enabled ? undefined : warning };
}

/** The identity API deletes at once. */
export const erasure = (kind: AccountKind | "role" | "flavor", it: NamedResource, warning: string): Job => ({
  ...deletion(kind, it, warning),
  done: `Deleted ${it.name}.`,
});
