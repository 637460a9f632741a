// The page of one resource: heading, status, jobs, tabs, and the page for a missing one.

import { type ComponentChildren, Fragment } from "preact";
import { capital, cli } from "../lib/format";
import { withQuery } from "../lib/http";
import { getResource, isRetained, KINDS, type Kind, nounOf, titleOf, topicsOf } from "../lib/kinds";
import { type LoadState, useFetch } from "../lib/load";
import { rememberNames } from "../lib/names";
import { labelOf } from "../lib/sections";
import { isJob, JobBar, type Offers, offeredFor } from "./jobs";
import { Page, Problem, Tabs, When } from "./page";
import { State } from "./values";

/** The first tab has the empty path. */
export type Tab = [path: string, label: string, content: ComponentChildren, command?: string];

/** The tab at `part`, or else the first. */
export const currentTab = (tabs: (Tab | false)[], part: string) =>
  (tabs.find((it) => it && it[0] === part) || tabs.find(Boolean)) as Tab | undefined;

/** Tabs at `base/PATH`, and the content of the current one. */
export function Tabbed({ base, part, tabs }: { base: string; part: string; tabs: (Tab | false)[] }) {
  const [path, label = "", content] = currentTab(tabs, part) ?? [];
  const links = tabs.flatMap((it) => (it ? [[it[1], it[0] ? `${base}/${it[0]}` : base]] : []));
  return (
    <>
      {links.length > 1 && <Tabs label="Tabs" tabs={links} current={label} />}
      <Fragment key={path}>{content}</Fragment>
    </>
  );
}

/** One resource, refetched when it changes. `topics` replaces the kind's. */
export const useResource = <T,>(kind: Kind, id: string | undefined, topics = topicsOf(kind)) =>
  useFetch(id || undefined, topics, async () => {
    const resource = await getResource<T>(kind, id ?? "");
    rememberNames(kind, [resource]);
    return resource;
  });

interface DetailProps<T> {
  kind: Kind;
  id: string;
  part?: string | undefined;
  /** The resource, if the page loads it itself. */
  loaded?: LoadState<T>;
  /** The default is `openstack KIND show ID`. A tab may have its own. */
  command?: string;
  /** The default shows the attribute `status`. */
  status?: (resource: T) => ComponentChildren;
  jobs?: (resource: T) => Offers;
  tabs?: (resource: T) => (Tab | false)[];
  /** The content, or with tabs the notes above them. */
  children?: (resource: T) => ComponentChildren;
}

export function Detail<T>(props: DetailProps<T>) {
  const { kind, id, part = "", command = cli(`${nounOf(kind)} show`, {}, id) } = props;
  const own = useResource<T>(kind, props.loaded ? undefined : id);
  const [loaded, { section }] = [props.loaded ?? own, KINDS[kind]];
  const within: [string, string] = [labelOf(section) ?? "", `/${section}`];
  const resource = loaded.value;
  if (!resource) {
    const isMissing = loaded.error?.status === 404;
    return (
      <Page title={`${capital(kind)}${isMissing ? " not found" : ""}`} within={within} command={command}>
        {isMissing ? (
          <p class="note">
            It was deleted, or you have no access to it. <a href={within[1]}>Back to the list</a>
            {isRetained(kind) && (
              <>
                {" · "}
                <a href={withQuery("/deleted", { q: id })}>Look in Recently deleted</a>
              </>
            )}
          </p>
        ) : (
          <When loaded={loaded}>{() => null}</When>
        )}
      </Page>
    );
  }
  const [title, tabs] = [titleOf(resource), props.tabs?.(resource) ?? []];
  const { status } = resource as { status?: string };
  const jobs = offeredFor(resource, props.jobs?.(resource) ?? []).map((it) =>
    isJob(it) && it.removes ? { next: () => within[1], ...it } : it,
  );
  return (
    <Page
      title={title}
      within={within}
      command={currentTab(tabs, part)?.[3] ?? command}
      beside={<span role="status">{props.status ? props.status(resource) : status && <State state={status} />}</span>}
      actions={<JobBar jobs={jobs} subject={title} />}
    >
      <Problem error={loaded.error} />
      {props.children?.(resource)}
      <Tabbed base={`/${section}/${id}`} part={part} tabs={tabs} />
    </Page>
  );
}
