// Lists of things, a page at a time.

import type { ComponentChildren } from "preact";
import { useRef } from "preact/hooks";
import { here, useQuery } from "../lib/address";
import { Empty } from "./page";

export const PAGE_ROWS = 50;

export interface Column<T> {
  name: string;
  cell: (row: T) => ComponentChildren;
  /** `name`: takes what room there is. `wide`, `wider`: left out on phones, and on tablets too. `tools`: has no heading to see. */
  kind?: `${"name" | "number" | "tools" | "text" | "half"}${"" | " wide" | " wider"}` | "wide" | "wider";
}

interface TableProps<T> {
  label: string;
  rows: T[];
  columns: (Column<T> | false)[];
  id: (row: T) => string;
  /** Names what the rows answer. Rows that come while it stays the same light up. */
  question?: string | undefined;
  empty: ComponentChildren;
}

export function Table<T>({ label, rows, columns, id, question, empty }: TableProps<T>) {
  const first = useRef({ question, ids: new Set(rows.map(id)) });
  if (first.current.question !== question) first.current = { question, ids: new Set(rows.map(id)) };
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

/** A table of rows that were asked for with one more than a page has, and the way to the next page. */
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

/** The same of rows that are all at hand. */
export function PagedHere<T>(props: TableProps<T>) {
  const [query] = useQuery();
  const start = props.rows.findIndex((row) => props.id(row) === query.after) + 1;
  return <Paged {...props} question={JSON.stringify(query)} rows={props.rows.slice(start, start + PAGE_ROWS + 1)} />;
}

/** What an API is asked for one page. */
export const pageAfter = (marker: string | undefined) => ({ limit: PAGE_ROWS + 1, marker });

/** Searches as one types; the text is the parameter `q` of the address. The key `/` leads here. */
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

export const finds = (search: string | undefined, ...texts: (string | null | undefined)[]) =>
  texts.some((text) => (text ?? "").toLowerCase().includes((search ?? "").trim().toLowerCase()));
