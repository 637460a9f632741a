// What is around every page, and which page an address means.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { address, go } from "./lib/address";
import { asRefusal } from "./lib/http";
import { isLive } from "./lib/live";
import { useAnswer } from "./lib/load";
import { isOperator, logIn, logOut, me, myProjects } from "./lib/session";
import { useShared } from "./lib/shared";
import { Events } from "./pages/events";
import { Images } from "./pages/images";
import { NetworkPage } from "./pages/network";
import { Networks } from "./pages/networks";
import { NewServer } from "./pages/new-server";
import { Now } from "./pages/now";
import { OperationPage, Operations } from "./pages/operations";
import { Project } from "./pages/project";
import { RequestPage } from "./pages/request";
import { Room } from "./pages/room";
import { ServerPage } from "./pages/server";
import { Servers } from "./pages/servers";
import { Volumes } from "./pages/volumes";
import { JobDialog } from "./parts/jobs";
import { Notices, tell } from "./parts/notices";
import { Page } from "./parts/page";
import { State } from "./parts/values";

interface Place {
  /** In the menu, if it is there. */
  name?: string;
  isForOperators?: boolean;
  page: (id: string | undefined, part: string | undefined) => ComponentChildren;
}

/** By the first word of the path. The same paths stand in `src/assets.rs`. */
const PLACES: Record<string, Place> = {
  "": { name: "Now", page: () => <Now /> },
  servers: {
    name: "Servers",
    page: (id, part) => (id === "new" ? <NewServer /> : id ? <ServerPage key={id} id={id} part={part} /> : <Servers />),
  },
  room: { name: "Room", isForOperators: true, page: () => <Room /> },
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

const Instead = ({ title, command, children }: { title: string; command: string; children: ComponentChildren }) => (
  <Page title={title} command={command}>
    <p class="note">{children}</p>
  </Page>
);

function pageAt(path: string): ComponentChildren {
  const [, first = "", id, part] = path.split("/");
  const place = Object.hasOwn(PLACES, first) ? PLACES[first] : undefined;
  // Ids go into paths of the APIs and into commands.
  if (!place || !/^[\w-]*$/.test(id ?? "")) {
    return (
      <Instead title="No such page" command="openstack server list">
        Check the address, or <a href="/">begin anew</a>.
      </Instead>
    );
  }
  if (!me().project) {
    return (
      <Instead title="No project" command="openstack role add --user USER --project PROJECT member">
        You have no role in any project. Ask an administrator for one, and log in again.
      </Instead>
    );
  }
  if (place.isForOperators && !isOperator()) {
    return (
      <Instead title="For operators" command="mainstay console login">
        This page is about the whole cell. Operators get an address on a control host, with the command below.
      </Instead>
    );
  }
  return place.page(id, part);
}

const failed = (error: unknown) => tell(asRefusal(error).message, true);

function Who() {
  const { user, project, operator, is_credential } = me();
  const projects =
    useAnswer(is_credential ? undefined : user.id, ["project", "role assignment", "membership"], myProjects).value ??
    [];
  const live = useShared(isLive);
  return (
    <div class="who">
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
    // As after the load of a document: a screen reader begins at the new page.
    if (!isFirst.current) main.current?.focus({ preventScroll: true });
    isFirst.current = false;
    scrollTo(0, 0);
    document.querySelector(".side [aria-current]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
  }, [pathname, searchParams.get("after")]);
  const menu = Object.entries(PLACES).filter(
    ([, { name, isForOperators }]) => name && (isOperator() || !isForOperators),
  );
  return (
    <div class="frame">
      <header class="side">
        <button type="button" class="skip" onClick={() => main.current?.focus()}>
          Skip to the page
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
        <Who />
      </header>
      <main ref={main} tabIndex={-1}>
        {pageAt(pathname)}
      </main>
      <JobDialog />
      <Notices />
    </div>
  );
}
