// A table with sortable headings, row menus and multiple selection. `list.tsx` loads, sorts and paginates its rows.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { slug } from "../lib/format";
import { type AnyResource, titleOf } from "../lib/kinds";
import { isBulk, SelectionBar } from "./bulk";
import { JobMenu, type Offers, offeredFor } from "./jobs";
import { Empty } from "./page";

export interface Column<T> {
  name: string;
  cell: (row: T) => ComponentChildren;
  /** `name`: fills the free width. `wide`, `wider`, `widest`: hidden on phones, tablets, laptops. `tools`: has no visible heading. */
  kind?:
    | `${"name" | "number" | "tools" | "text" | "half"}${"" | " wide" | " wider" | " widest"}`
    | "wide"
    | "wider"
    | "widest";
  /** In a `List`, a sort key of the API. In a `LocalList`, an attribute of the row, or a function. */
  sort?: string | ((row: T) => unknown) | undefined;
}
export type Columns<T> = (Column<T> | false)[];

export interface RowProps<T> {
  label: string;
  columns: Columns<T>;
  /** The default is the attribute `id`, or else `name`. */
  id?: (row: T) => string;
  /** A row's menu. The jobs for a selection follow from it. */
  jobs?: ((row: T) => Offers) | undefined;
  /** A row's name in dialogs [default: `titleOf`]. */
  name?: (row: T) => string;
  /** The word for one row, as in "3 servers". */
  noun?: string | undefined;
  empty: ComponentChildren;
}

export interface Ordering<T> {
  /** The sort key, with `-` for descending. */
  current: string;
  accepts: (column: Column<T>) => boolean;
  set: (sort: string) => void;
}

interface TableProps<T> extends RowProps<T> {
  rows: T[];
  /** Identifies the query. While it is unchanged, new rows are highlighted and the selection is retained. */
  queryKey?: string | undefined;
  ordering?: Ordering<T>;
}

const ROW_PIXELS = 40;

export const idOf = (row: unknown) => `${(row as AnyResource).id ?? (row as AnyResource).name}`;
export const sortKey = <T,>({ name, sort }: Column<T>) => (typeof sort === "string" ? sort : slug(name));

function Heading<T>({ column, ordering }: { column: Column<T>; ordering: Ordering<T> | undefined }) {
  const [{ name, kind }, key] = [column, sortKey(column)];
  const sorter = ordering?.accepts(column) ? ordering : undefined;
  const direction = sorter?.current === key ? "ascending" : sorter?.current === `-${key}` ? "descending" : undefined;
  // Numbers and times start with the largest.
  const descends = direction ? direction === "ascending" : kind?.startsWith("number");
  return (
    <th scope="col" class={kind} aria-sort={direction}>
      {sorter ? (
        <button type="button" onClick={() => sorter.set(descends ? `-${key}` : key)}>
          {name}
        </button>
      ) : (
        <span class={kind?.startsWith("tools") ? "unseen" : undefined}>{name}</span>
      )}
    </th>
  );
}

/** The rows that fit into the window until the table is painted, and then all. */
function useVisibleFirst<T>(rows: T[]): T[] {
  const [limit, setLimit] = useState(() => Math.ceil(innerHeight / ROW_PIXELS));
  const isCut = rows.length > limit;
  useEffect(() => {
    const timer = isCut ? setTimeout(() => setLimit(Infinity)) : undefined;
    return () => clearTimeout(timer);
  }, [isCut]);
  return rows.slice(0, limit);
}

export function Table<T>(props: TableProps<T>) {
  const { label, rows, id = idOf, jobs, name = titleOf, noun = "item", queryKey } = props;
  const begin = () => ({ queryKey, initial: new Set(rows.map(id)), selected: new Set<string>(), anchor: "" });
  const [, redraw] = useState({});
  const query = useRef<ReturnType<typeof begin> | undefined>(undefined);
  if (!query.current || query.current.queryKey !== queryKey) query.current = begin();
  const state = query.current;
  const all = useVisibleFirst(rows).map((row) => ({
    row,
    key: id(row),
    offers: jobs ? offeredFor(row, jobs(row), name(row)) : [],
  }));
  // A row that has left the page is no longer selected.
  const selected = all.filter(({ key }) => state.selected.has(key));
  state.selected = new Set(selected.map(({ key }) => key));
  if (!rows.length) return <Empty>{props.empty}</Empty>;

  function select(some: typeof all, isOn: boolean): void {
    for (const { key } of some) state.selected[isOn ? "add" : "delete"](key);
    redraw({});
  }
  function toggle(at: number, key: string, isRange: boolean): void {
    const anchor = isRange ? all.findIndex((it) => it.key === state.anchor) : -1;
    const from = anchor < 0 ? at : anchor;
    state.anchor = key;
    select(all.slice(Math.min(from, at), Math.max(from, at) + 1), !state.selected.has(key));
  }
  const columns = props.columns.filter((column) => column !== false);
  const hasMenus = all.some(({ offers }) => offers.length);
  const isSelectable = selected.length > 0 || all.some(({ offers }) => offers.some(isBulk));
  const isComplete = selected.length === all.length;
  return (
    <>
      <table aria-label={label}>
        <thead>
          <tr>
            {isSelectable && (
              <th scope="col" class="check">
                <label>
                  <input
                    type="checkbox"
                    checked={isComplete}
                    indeterminate={selected.length > 0 && !isComplete}
                    onClick={() => select(all, !isComplete)}
                  />
                  <span class="unseen">Select all</span>
                </label>
              </th>
            )}
            {columns.map((column) => (
              <Heading key={column.name} column={column} ordering={props.ordering} />
            ))}
            {hasMenus && (
              <th scope="col" class="tools">
                <span class="unseen">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>
          {all.map(({ row, key, offers }, at) => (
            <tr key={key} class={state.initial.has(key) ? undefined : "changed"}>
              {isSelectable && (
                <td class="check">
                  <input
                    type="checkbox"
                    aria-label={`Select ${name(row)}`}
                    checked={state.selected.has(key)}
                    onClick={(event) => toggle(at, key, event.shiftKey)}
                  />
                </td>
              )}
              {columns.map((column) => (
                <td key={column.name} class={column.kind}>
                  {column.cell(row)}
                </td>
              ))}
              {hasMenus && (
                <td class="tools">
                  <JobMenu jobs={offers} subject={name(row)} look="quiet" />
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
      {selected.length > 0 && (
        <SelectionBar rows={selected.map(({ offers }) => offers)} noun={noun} onClear={() => select(all, false)} />
      )}
    </>
  );
}
