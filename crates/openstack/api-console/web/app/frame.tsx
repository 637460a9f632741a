// The layout around every page, and the routing table.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { address, go } from "./lib/address";
import { asApiError } from "./lib/http";
import { isLive } from "./lib/live";
import { useFetch } from "./lib/load";
import { isOperator, logIn, logOut, me, myProjects } from "./lib/session";
import { useShared } from "./lib/shared";
import { Capacity } from "./pages/capacity";
import { Events } from "./pages/events";
import { Images } from "./pages/images";
import { NetworkPage } from "./pages/network";
import { Networks } from "./pages/networks";
import { NewServer } from "./pages/new-server";
import { OperationPage, Operations } from "./pages/operations";
import { Overview } from "./pages/overview";
import { Project } from "./pages/project";
import { RequestPage } from "./pages/request";
import { ServerPage } from "./pages/server";
import { Servers } from "./pages/servers";
import { Volumes } from "./pages/volumes";
import { JobDialog } from "./parts/jobs";
import { Notices, notify } from "./parts/notices";
import { Page } from "./parts/page";
import { State } from "./parts/values";

interface Route {
  /** The menu label, if the page is in the menu. */
  name?: string;
  isForOperators?: boolean;
  page: (id: string | undefined, part: string | undefined) => ComponentChildren;
}

/** Keyed by the first path segment. `src/assets.rs` lists the same paths. */
const ROUTES: Record<string, Route> = {
  "": { name: "Overview", page: () => <Overview /> },
  servers: {
    name: "Servers",
    page: (id, part) => (id === "new" ? <NewServer /> : id ? <ServerPage key={id} id={id} part={part} /> : <Servers />),
  },
  // compatibility: the released URL of the capacity page.
  room: { name: "Capacity", isForOperators: true, page: () => <Capacity /> },
  operations: {
    name: "Operations",
    isForOperators: true,
    page: (id) => (id ? <OperationPage key={id} id={id} /> : <Operations />),
  },
  requests: { isForOperators: true, page: (id = "") => <RequestPage key={id} id={id} /> },
  events: { name: "Events", page: () => <Events /> },
  networks: { name: "Networks", page: (id) => (id ? <NetworkPage key={id} id={id} /> : <Networks />) },
  volumes: { name: "Volumes", page: () => <Volumes /> },
  images: { name: "Images", page: () => <Images /> },
  project: { name: "Project", page: () => <Project /> },
};

const MessagePage = ({ title, command, children }: { title: string; command: string; children: ComponentChildren }) => (
  <Page title={title} command={command}>
    <p class="note">{children}</p>
  </Page>
);

function pageAt(path: string): ComponentChildren {
  const [, first = "", id, part] = path.split("/");
  const route = Object.hasOwn(ROUTES, first) ? ROUTES[first] : undefined;
  // Ids are interpolated into API paths and shell commands.
  if (!route || !/^[\w-]*$/.test(id ?? "")) {
    return (
      <MessagePage title="No such page" command="openstack server list">
        Check the address, or <a href="/">go to the overview</a>.
      </MessagePage>
    );
  }
  if (!me().project) {
    return (
      <MessagePage title="No project" command="openstack role add --user USER --project PROJECT member">
        You have no role in any project. Ask an administrator for one, and log in again.
      </MessagePage>
    );
  }
  if (route.isForOperators && !isOperator()) {
    return (
      <MessagePage title="For operators" command="mainstay console login">
        This page needs operator access. Get a login URL on a control host with the command below.
      </MessagePage>
    );
  }
  return route.page(id, part);
}

const failed = (error: unknown) => notify(asApiError(error).message, true);

function Account() {
  const { user, project, operator, is_credential } = me();
  const projects =
    useFetch(is_credential ? undefined : user.id, ["project", "role assignment", "membership"], myProjects).value ?? [];
  const live = useShared(isLive);
  return (
    <div class="account">
      {projects.length > 1 ? (
        <select
          aria-label="Project"
          value={project?.id}
          onChange={(event) => logIn({ project: event.currentTarget.value }).then(() => go("/"), failed)}
        >
          {projects.map(({ id, name }) => (
            <option key={id} value={id}>
              {name}
            </option>
          ))}
        </select>
      ) : (
        <strong>
          <bdi>{project?.name}</bdi>
        </strong>
      )}
      <small>
        <bdi>{operator ? "Operator" : user.name}</bdi>
      </small>
      <span role="status">
        {live === false ? (
          <State state="reconnecting" tone="warn" />
        ) : (
          <State state="live" tone={live ? "good" : "idle"} />
        )}
      </span>
      <button type="button" class="quiet" onClick={() => logOut().catch(failed)}>
        Log out
      </button>
    </div>
  );
}

export function Frame() {
  const { pathname, searchParams } = useShared(address);
  const [main, isFirst] = [useRef<HTMLElement>(null), useRef(true)];
  useEffect(() => {
    // As after a document load, a screen reader starts at the new page.
    if (!isFirst.current) main.current?.focus({ preventScroll: true });
    isFirst.current = false;
    scrollTo(0, 0);
    document.querySelector(".side [aria-current]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
  }, [pathname, searchParams.get("after")]);
  const menu = Object.entries(ROUTES).filter(
    ([, { name, isForOperators }]) => name && (isOperator() || !isForOperators),
  );
  return (
    <div class="frame">
      <header class="side">
        <button type="button" class="skip" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <a class="brand" href="/">
          <img src="/console/icon.svg" alt="" /> Mainstay
        </a>
        <nav aria-label="Pages">
          {menu.map(([first, { name }]) => (
            <a key={first} href={`/${first}`} aria-current={pathname.split("/")[1] === first ? "page" : undefined}>
              {name}
            </a>
          ))}
        </nav>
        <Account />
      </header>
      <main ref={main} tabIndex={-1}>
        {pageAt(pathname)}
      </main>
      <JobDialog />
      <Notices />
    </div>
  );
}
