// Paginated tables.

import type { ComponentChildren } from "preact";
import { useRef } from "preact/hooks";
import { here, useQuery } from "../lib/address";
import { Empty } from "./page";

export const PAGE_ROWS = 50;

export interface Column<T> {
  name: string;
  cell: (row: T) => ComponentChildren;
  /** `name`: fills the free width. `wide`, `wider`: hidden on phones, and on tablets too. `tools`: has no visible heading. */
  kind?: `${"name" | "number" | "tools" | "text" | "half"}${"" | " wide" | " wider"}` | "wide" | "wider";
}

interface TableProps<T> {
  label: string;
  rows: T[];
  columns: (Column<T> | false)[];
  id: (row: T) => string;
  /** Identifies the query. Rows that appear while it is unchanged are highlighted. */
  queryKey?: string | undefined;
  empty: ComponentChildren;
}

export function Table<T>({ label, rows, columns, id, queryKey, empty }: TableProps<T>) {
  const first = useRef({ queryKey, ids: new Set(rows.map(id)) });
  if (first.current.queryKey !== queryKey) first.current = { queryKey, ids: new Set(rows.map(id)) };
  if (!rows.length) return <Empty>{empty}</Empty>;
  const shown = columns.filter((column) => column !== false);
  return (
    <table aria-label={label}>
      <thead>
        <tr>
          {shown.map(({ name, kind }) => (
            <th key={name} scope="col" class={kind}>
              <span class={kind?.startsWith("tools") ? "unseen" : undefined}>{name}</span>
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row) => (
          <tr key={id(row)} class={first.current.ids.has(id(row)) ? undefined : "changed"}>
            {shown.map(({ name, kind, cell }) => (
              <td key={name} class={kind}>
                {cell(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

/** One page and its navigation. `rows` has one extra row if there is a next page. */
export function Paged<T>(props: TableProps<T>) {
  const [{ after }] = useQuery();
  const last = props.rows.length > PAGE_ROWS ? props.rows[PAGE_ROWS - 1] : undefined;
  return (
    <>
      <Table {...props} rows={props.rows.slice(0, PAGE_ROWS)} />
      {(after || last) && (
        <nav class="pages" aria-label={`Pages of ${props.label}`}>
          {after && <a href={here({ after: "" })}>First page</a>}
          {last && (
            <a href={here({ after: props.id(last) })} rel="next">
              Next {PAGE_ROWS}
            </a>
          )}
        </nav>
      )}
    </>
  );
}

/** Client-side pagination. */
export function ClientPaged<T>(props: TableProps<T>) {
  const [query] = useQuery();
  const start = props.rows.findIndex((row) => props.id(row) === query.after) + 1;
  return <Paged {...props} queryKey={JSON.stringify(query)} rows={props.rows.slice(start, start + PAGE_ROWS + 1)} />;
}

/** The query parameters for one page. */
export const pageAfter = (marker: string | undefined) => ({ limit: PAGE_ROWS + 1, marker });

/** Incremental search, bound to the URL parameter `q`. The key `/` focuses it. */
export function Search({ label }: { label: string }) {
  const [{ q = "" }, change] = useQuery();
  return (
    <input
      type="search"
      id="search"
      aria-label={label}
      placeholder={label}
      value={q}
      maxLength={255}
      autocomplete="off"
      onInput={(event) => change({ q: event.currentTarget.value })}
    />
  );
}

export const matches = (search: string | undefined, ...texts: (string | null | undefined)[]) =>
  texts.some((text) => (text ?? "").toLowerCase().includes((search ?? "").trim().toLowerCase()));
