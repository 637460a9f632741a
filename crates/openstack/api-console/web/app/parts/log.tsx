// The parts that the audit log and the task history share: filters, pages, actors and resources.

import { useState } from "preact/hooks";
import { go, useQuery } from "../lib/address";
import type { AuditEntry, LogPage } from "../lib/audit";
import { capital } from "../lib/format";
import { cell, get } from "../lib/http";
import { KINDS, type Kind, linkTo } from "../lib/kinds";
import { PAGE_ROWS } from "../lib/lists";
import { isOperator } from "../lib/session";
import { type Field, Fields, type Values } from "./fields";
import { List, type ListProps } from "./list";

const UNNAMED: Record<string, string> = { process: "The cloud", user: "Outside user" };

export const formatUtc = (time: string) => time.slice(0, 19).replace("T", " ");

export function nameActor({ type, id, name, unix_user }: AuditEntry["actor"]): string {
  // The operator `admin` is not the user `admin`.
  if (type === "operator" && id) return unix_user ? `${id} (${unix_user})` : id;
  return name || (type === "user" && id) || UNNAMED[type] || capital(type);
}

/** A resource under the name that it had at the time. */
export function LoggedResource({ of: { type, id, name } }: { of: AuditEntry["resources"][0] }) {
  const title = <bdi title={name}>{name || id}</bdi>;
  const href = type in KINDS && linkTo(type as Kind, id);
  return (
    <span>
      <small class="wide">{capital(type)}</small> {href ? <a href={href}>{title}</a> : title}
    </span>
  );
}

export const textFilter = (name: string, label: string, placeholder: string): Field => ({
  name,
  label,
  placeholder,
  optional: true,
});

/** The filters in the URL. */
export function useConditions(): Values {
  const [{ since, until, user, resource, project, action, outcome }] = useQuery();
  return { since, until, user, resource, project: isOperator() ? project : undefined, action, outcome };
}

function FilterForm({ applied, more }: { applied: Values; more: Field[] }) {
  const [, apply] = useQuery();
  const [values, setValues] = useState(applied);
  const fields = [
    textFilter("since", "From (UTC)", "2h, or a date"),
    textFilter("until", "To (UTC)", "now"),
    textFilter("user", "User", "Name or ID"),
    textFilter("resource", "Resource", "Name or ID"),
    isOperator() && textFilter("project", "Project", "Name or ID"),
    ...more,
  ];
  const submit = (event: Event) => {
    event.preventDefault();
    apply(values as Record<string, string>);
  };
  return (
    <form class="question filters" aria-label="Filters" onSubmit={submit}>
      <Fields fields={fields} values={values} onChange={(changed) => setValues({ ...values, ...changed })} />
      <div class="actions">
        <button type="submit">Apply</button>
        {Object.values(applied).some(Boolean) && (
          <button type="button" class="quiet" onClick={() => go(location.pathname)}>
            Clear
          </button>
        )}
      </div>
    </form>
  );
}

/** `id` must return a row's marker. `fields` are the filters for action and outcome. */
export function LogList<T>({ route, fields, ...props }: ListProps<T> & { route: string; fields: Field[] }) {
  const conditions = useConditions();
  const [warnings, setWarnings] = useState("");
  return (
    <>
      {warnings && <p class="note warn">Entries may be missing: {warnings}.</p>}
      <List<T>
        {...props}
        search={false}
        query={conditions}
        load={async ({ after }) => {
          const page = await get<LogPage<T>>(cell(route, { ...conditions, limit: PAGE_ROWS + 1, marker: after }));
          setWarnings(page.warnings.join("; "));
          // A page of large entries is short, although more follow.
          return { rows: page.entries, resume: page.entries.length > PAGE_ROWS ? undefined : page.next_marker };
        }}
        empty={Object.values(conditions).some(Boolean) ? "No entries match the filters." : props.empty}
      >
        <FilterForm key={JSON.stringify(conditions)} applied={conditions} more={fields} />
      </List>
    </>
  );
}
