// Lists: a card with a filter box, a sorted table and its pages. Filters, order and page are in the URL.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { go, here, useQuery } from "../lib/address";
import { capital, cli, matches, slug } from "../lib/format";
import { identity, type Parameters } from "../lib/http";
import { KINDS, type Kind, nounOf, titleOf, topicsOf } from "../lib/kinds";
import { type ListView, needsAllTenants, PAGE_ROWS, pageOf, type RowPage } from "../lib/lists";
import { type LoadState, useFetch, usePolling } from "../lib/load";
import { isOperator } from "../lib/session";
import { JobButton, type Offers } from "./jobs";
import { Page, Section, When } from "./page";
import { type Column, idOf, type RowProps, sortKey, Table } from "./table";
import { Name } from "./values";

/** A list in a section shows its filter box from this many rows. */
const FILTERED_FROM = 11;
const COLLATOR = new Intl.Collator("en", { numeric: true });

export interface Filter {
  /** Its URL parameter. */
  name: string;
  label: string;
  /** Labels by value, for a select. Without them only links set the filter, and a button removes it. */
  options?: Record<string, string>;
  /** The API's parameter, or in a `LocalList` the row's attribute [default: `name`]. */
  attribute?: string;
  /** The value is the id of such a resource. */
  kind?: Kind;
}

interface CommonProps<T> extends Omit<RowProps<T>, "label"> {
  /** The default is the title, or the plural of the kind. */
  label?: string;
  /** Makes it a section among others, whose URL parameters have a prefix. */
  title?: string;
  /** That prefix [default: from the title]. */
  scope?: string;
  /** The default order: a column's sort key, with `-` for descending. */
  sort?: string;
  /** The placeholder of the filter box. `false`: it has none. */
  search?: string | false;
  filters?: (Filter | false)[];
  /** The primary action, which the empty state repeats. */
  create?: Offers[number];
  /** Other controls beside it. */
  actions?: ComponentChildren;
  /** Content above the table. */
  children?: ComponentChildren;
}

/** The list's state in the URL. */
function useView<T>(props: CommonProps<T>, defaultSort: string, accepts: (column: Column<T>) => boolean) {
  const { title, scope = title ? slug(title) : "" } = props;
  const [query] = useQuery();
  const key = (name: string) => (scope ? `${scope}.${name}` : name);
  const value = (name: string) => query[key(name)] ?? "";
  const url = (name: string, to: string) => here({ [key("after")]: "", [key(name)]: to });
  const set = (name: string, to: string) => go(url(name, to), "replace");
  const columnOf = (sort: string) =>
    props.columns.find((it) => it && accepts(it) && sortKey(it) === sort.replace(/^-/, ""));
  const sort = columnOf(value("sort")) ? value("sort") : (props.sort ?? defaultSort);
  const filters = (props.filters ?? []).filter((it) => it !== false);
  const chosen = filters
    .filter(({ name }) => value(name))
    .map((it) => [it.attribute ?? it.name, value(it.name)] as const);
  const ordering = { current: sort, accepts, set: (to: string) => set("sort", to) };
  return {
    q: value("q"),
    after: value("after"),
    sort,
    column: columnOf(sort),
    filters,
    chosen,
    ordering,
    value,
    url,
    set,
  };
}
type UrlState<T> = ReturnType<typeof useView<T>>;

function Toolbar<T>({ view, label, search }: { view: UrlState<T>; label: string; search: string | false }) {
  const control = ({ name, label, options, kind }: Filter) => {
    const value = view.value(name);
    return options ? (
      <select
        key={name}
        aria-label={label}
        value={value}
        onChange={(event) => view.set(name, event.currentTarget.value)}
      >
        <option value="">Any {label.toLowerCase()}</option>
        {Object.entries(options).map(([id, text]) => (
          <option key={id} value={id}>
            {text}
          </option>
        ))}
      </select>
    ) : (
      value && (
        <button key={name} type="button" class="chip" onClick={() => view.set(name, "")}>
          {label}: {kind ? <Name kind={kind} id={value} plain /> : <bdi>{value}</bdi>}
          <span class="unseen">(remove this filter)</span>
        </button>
      )
    );
  };
  return (
    <search aria-label={label}>
      {search && (
        <input
          type="search"
          aria-label={`Filter ${label}`}
          placeholder={search}
          value={view.q}
          maxLength={255}
          autocomplete="off"
          onInput={(event) => view.set("q", event.currentTarget.value)}
        />
      )}
      {view.filters.map(control)}
    </search>
  );
}

function ListCard<T>(props: CommonProps<T> & { view: UrlState<T>; loaded: LoadState<RowPage<T>>; inPage?: boolean }) {
  const { view, loaded, title, label = title ?? "", search = "Filter by name", create, id = idOf } = props;
  const { rows = [], resume } = loaded.value ?? {};
  const isFiltered = Boolean(view.q.trim() || view.chosen.length);
  // Once shown, it stays: it may have the focus.
  const hasToolbar = useRef(false);
  const fewest = title && props.scope !== "" && !view.filters.some((it) => it.options) ? FILTERED_FROM : 1;
  hasToolbar.current ||=
    Boolean(search || view.filters.length) && (isFiltered || !!view.after || rows.length >= fewest);
  const next = rows.length > PAGE_ROWS ? id(rows[PAGE_ROWS - 1] as T) : resume;
  const empty = isFiltered ? (
    "No results match the filter."
  ) : view.after || resume ? (
    "No results on this page."
  ) : (
    <>
      <span>{props.empty}</span>
      {!title && <JobButton job={create} />}
    </>
  );
  const actions = !props.inPage && (props.actions || create) && (
    <>
      {props.actions}
      <JobButton job={create} />
    </>
  );
  return (
    <Section title={title} actions={actions}>
      {props.children}
      {hasToolbar.current && <Toolbar view={view} label={label} search={search} />}
      <When loaded={loaded}>
        {() => (
          <Table
            {...props}
            label={label}
            rows={rows.slice(0, PAGE_ROWS)}
            empty={empty}
            queryKey={loaded.key}
            ordering={view.ordering}
          />
        )}
      </When>
      {(view.after || next) && (
        <nav class="pages" aria-label={`Pages of ${label}`}>
          {resume && <small>The filter has covered a part of the list.</small>}
          {view.after && <a href={view.url("after", "")}>First page</a>}
          {next && (
            <a href={view.url("after", next)} rel="next">
              Next page
            </a>
          )}
        </nav>
      )}
    </Section>
  );
}

export interface ListProps<T> extends CommonProps<T> {
  kind?: Kind;
  /** API filters. A change reloads the list. */
  query?: Parameters;
  /** Loads a page of a list that is not of a kind. */
  load?: (view: ListView<T>) => Promise<RowPage<T>>;
  /** Adds related data to a page of rows, with a fixed number of requests. */
  extend?: (rows: T[]) => Promise<T[]>;
  /** The list is polled while a row awaits a change that the stream does not report. */
  isPending?: (row: T) => unknown;
  /** Change topics, in addition to the kind's. */
  topics?: string[];
}

function ApiList<T>(given: ListProps<T> & { inPage?: boolean }) {
  const { kind, extend, topics = [], load = (view) => pageOf(kind as Kind, view) } = given;
  const hasOwners = kind && isOperator() && kind !== "flavor" && KINDS[kind].api !== identity;
  const byProject: Filter = {
    name: "project",
    label: "Project",
    kind: "project",
    attribute: kind === "image" ? "owner" : "project_id",
  };
  const filters = hasOwners ? [...(given.filters ?? []), byProject] : (given.filters ?? []);
  const props = {
    noun: kind,
    search: "Filter by name or ID",
    label: given.title ?? capital(`${kind}s`),
    ...given,
    filters,
  };
  const view = useView(props, kind ? KINDS[kind].sort : "", ({ sort }) => typeof sort === "string");
  const request = {
    q: view.q,
    sort: view.sort,
    after: view.after,
    query: { ...Object.fromEntries(view.chosen), ...given.query },
  };
  const loaded = useFetch(JSON.stringify(request), [...(kind ? topicsOf(kind) : []), ...topics], async () => {
    const page = await load(request);
    return extend && page.rows.length ? { ...page, rows: await extend(page.rows) } : page;
  });
  usePolling(loaded, `${loaded.value?.rows.filter((row) => given.isPending?.(row)).map(given.id ?? idOf) ?? ""}`);
  // The marker's row has left the list.
  useEffect(() => {
    if (view.after && [400, 404].includes(loaded.error?.status ?? 0)) view.set("after", "");
  }, [loaded.error]);
  return <ListCard {...props} view={view} loaded={loaded} />;
}

/** A list that its API sorts and paginates. */
export const List = <T,>(props: ListProps<T>) => (
  <ApiList key={`${props.kind} ${props.label} ${props.title}`} {...props} />
);

/** A page that consists of the list of one kind. Its children go above the list. */
export function ListPage<T>({ command, children, ...props }: ListProps<T> & { kind: Kind; command?: string }) {
  const { kind, label = capital(`${kind}s`) } = props;
  return (
    <Page
      title={label}
      command={command ?? cli(`${nounOf(kind)} list`, { "all-projects": needsAllTenants(kind) })}
      actions={
        <>
          {props.actions}
          <JobButton job={props.create} look="primary" />
        </>
      }
    >
      {children}
      <ApiList {...props} inPage />
    </Page>
  );
}

interface LocalListProps<T> extends CommonProps<T> {
  /** All rows, or `undefined` until they are loaded. */
  rows: T[] | undefined;
  /** Their request, for its error. */
  loaded?: LoadState<unknown>;
  /** The texts that the filter box searches [default: name and id]. */
  texts?: (row: T) => (string | null | undefined)[];
}

function compare(one: unknown, other: unknown): number {
  if (typeof one === "number" && typeof other === "number") return one - other;
  return COLLATOR.compare(`${one ?? ""}`, `${other ?? ""}`);
}

/** A list that is loaded in full, and sorted here. The default order is that of its first sortable column. */
export function LocalList<T>(props: LocalListProps<T>) {
  const { rows, id = idOf, name = titleOf, texts = (row: T) => [name(row), id(row)] } = props;
  const first = props.columns.find((it) => it !== false && it.sort);
  const view = useView(props, first ? sortKey(first) : "", ({ sort }) => Boolean(sort));
  const { q, after, sort, column, chosen } = view;
  const attribute = (row: T, key: string) => (row as Record<string, unknown>)[key];
  const by = column ? column.sort : undefined;
  const keyed = (rows ?? [])
    .filter(
      (row) => (!q || matches(q, ...texts(row))) && chosen.every(([key, value]) => `${attribute(row, key)}` === value),
    )
    .map((row) => ({ row, key: typeof by === "string" ? attribute(row, by) : by?.(row) }));
  const sign = sort.startsWith("-") ? -1 : 1;
  if (by) keyed.sort((one, other) => sign * (compare(one.key, other.key) || compare(id(one.row), id(other.row))));
  const start = after ? keyed.findIndex(({ row }) => id(row) === after) + 1 : 0;
  const value = rows && { rows: keyed.slice(start, start + PAGE_ROWS + 1).map(({ row }) => row) };
  const key = JSON.stringify([q, after, sort, chosen]);
  const loaded = { isStale: false, error: undefined, reload() {}, ...props.loaded, value, key };
  return <ListCard {...props} view={view} loaded={loaded} />;
}
