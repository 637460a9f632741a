// The results of the search box, by kind.

import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { useQuery } from "../lib/address";
import { cli, count, escapeRegExp } from "../lib/format";
import { type Hit, type HitGroup, search } from "../lib/search";
import { isOperator } from "../lib/session";
import { Empty, Page, Problem, Section } from "../parts/page";
import { type Columns, Table } from "../parts/table";
import { Name, State } from "../parts/values";

/** Only the columns that some hit has a value for. */
function columnsOf(hits: Hit[]): Columns<Hit> {
  const has = (key: keyof Hit) => hits.some((hit) => hit[key]);
  return [
    {
      name: "Name",
      kind: "name",
      cell: ({ name, href }) => (
        <a href={href}>
          <bdi>{name}</bdi>
        </a>
      ),
    },
    has("status") && { name: "Status", cell: ({ status }) => status && <State state={status} /> },
    has("detail") && { name: "Details", kind: "text wide", cell: (it) => <bdi>{it.detail}</bdi> },
    has("parent") && {
      name: "Belongs to",
      kind: "wide",
      cell: ({ parent }) => parent && <Name kind={parent[0]} id={parent[1]} />,
    },
    isOperator() &&
      has("project") && { name: "Project", kind: "wider", cell: (it) => <Name kind="project" id={it.project} /> },
    hits.some(({ id, name }) => id !== name) && {
      name: "ID",
      kind: "number wider",
      cell: ({ id }) => <code title={id}>{id.slice(0, 8)}</code>,
    },
  ];
}

/** The arrow keys move between the results. Escape, and the way up from the first, return to the search box. */
function navigate(event: KeyboardEvent): void {
  const links = [...document.querySelectorAll<HTMLElement>("main :is(td.name, .pages) a[href]")];
  const at = links.indexOf(event.target as HTMLElement);
  const to = { ArrowDown: Math.min(at + 1, links.length - 1), ArrowUp: at - 1, Escape: -1 }[event.key];
  if (at < 0 || to === undefined || event.defaultPrevented) return;
  event.preventDefault();
  (links[to] ?? document.querySelector<HTMLElement>(".top search input"))?.focus();
}

function Results({ group: { title, text, hits, hasMore, list, error } }: { group: HitGroup }) {
  return (
    <Section title={title}>
      <Problem error={error} />
      {!error && <Table label={title} rows={hits} columns={columnsOf(hits)} queryKey={text} empty="" />}
      {hasMore && (
        <p class="pages">
          {list ? (
            <a href={list}>All matching {title.replace(/^./, (it) => it.toLowerCase())}</a>
          ) : (
            "There are more matches."
          )}
        </p>
      )}
    </Section>
  );
}

export function SearchPage() {
  const text = (useQuery()[0].q ?? "").trim();
  // The groups of the previous text stay until they are replaced, so that the page does not flicker.
  const [groups, setGroups] = useState<Record<number, HitGroup>>({});
  const [searched, setSearched] = useState("");
  useLayoutEffect(() => {
    setSearched("");
    if (!text) return setGroups({});
    const add = (at: number, group: HitGroup) => setGroups((before) => ({ ...before, [at]: group }));
    return search(text, add, () => setSearched(text));
  }, [text]);
  useEffect(() => {
    addEventListener("keydown", navigate);
    return () => removeEventListener("keydown", navigate);
  }, []);
  const shown = Object.values(groups).filter(({ hits, error }) => hits.length || error);
  const total = count(shown.flatMap(({ hits }) => hits).length, "result");
  const isDone = searched === text;
  const summary = shown.some(({ hasMore }) => hasMore) ? `More than ${total}` : total;
  return (
    <Page
      title="Search"
      beside={
        <small role="status" class={isDone ? undefined : "waiting"}>
          {text && (isDone ? summary : "Searching…")}
        </small>
      }
      command={cli("server list", { "all-projects": isOperator(), name: escapeRegExp(text) })}
    >
      {shown.map((group) => (
        <Results key={group.title} group={group} />
      ))}
      {isDone && !shown.length && (
        <Section>
          <Empty>
            <span>
              {text && "No resource matches. "}Enter a part of a name, an ID or its first eight digits, or an IP or MAC
              address.
            </span>
          </Empty>
        </Section>
      )}
    </Page>
  );
}
