// The layout around every page: top bar, menu, and the page at the current URL.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { address, go } from "./lib/address";
import { cli, operatorCli } from "./lib/format";
import { withQuery } from "./lib/http";
import { isLive } from "./lib/live";
import { useFetch } from "./lib/load";
import { labelOf, MENU, type MenuEntry, mayOpen, menuEntryOf, pagePath, routes } from "./lib/sections";
import { logIn, logOut, me, myProjects } from "./lib/session";
import { useShared } from "./lib/shared";
import { JobDialogs } from "./parts/dialog";
import { notifyError } from "./parts/jobs";
import { Notices } from "./parts/notices";
import { Page, Redirect, Tabs } from "./parts/page";
import { Badge, State } from "./parts/values";
import "./routes";

const SEARCH_ID = "global-search";

const MessagePage = ({ title, command, children }: { title: string; command: string; children: ComponentChildren }) => (
  <Page title={title} command={command}>
    <p class="note">{children}</p>
  </Page>
);

function pageAt(path: string): ComponentChildren {
  const [, section = "", id = "", part = ""] = path.split("/");
  const [list, one] = routes.get(section) ?? [];
  const View = routes.get(`${section}/${id}`)?.[0] ?? (id ? one : list);
  // Ids are interpolated into API paths and shell commands.
  if (!(View || list) || !/^(\w[\w.-]*)?$/.test(id)) {
    return (
      <MessagePage title="Page not found" command="openstack server list">
        Check the address, or <a href="/">go to the overview</a>.
      </MessagePage>
    );
  }
  if (!me().project && !["manual", "account"].includes(section)) {
    return (
      <MessagePage title="No project" command={cli("role add", { user: me().user.id, project: "PROJECT" }, "member")}>
        You are logged in as <bdi>{me().user.name}</bdi>, but have no role in any project. Ask an administrator for one,
        and log in again.
      </MessagePage>
    );
  }
  if (!mayOpen(section)) {
    return (
      <MessagePage title="Operator access required" command={operatorCli("operator add", {}, me().user.id)}>
        This page needs the operator role, which an operator assigns with the command below. On a control host,{" "}
        <code>mainstay console login</code> prints an emergency login.
      </MessagePage>
    );
  }
  // A resource without a page of its own is shown in its list.
  return View ? <View key={`${section}/${id}`} id={id} part={part} /> : <Redirect to={`/${section}?q=${id}`} />;
}

function Account() {
  const { user, project, operator_role, is_emergency, is_credential } = me();
  const projects =
    useFetch(is_credential ? undefined : user.id, ["project", "role assignment", "membership"], myProjects).value ?? [];
  const live = useShared(isLive);
  return (
    <div class="account">
      <span role="status">
        {live === false ? (
          <State state="reconnecting" tone="warn" />
        ) : (
          <State state="live" tone={live ? "good" : "idle"} />
        )}
      </span>
      {projects.length > 1 ? (
        <select
          aria-label="Project"
          value={project?.id}
          onChange={(event) => logIn({ project: event.currentTarget.value }).then(() => go("/"), notifyError)}
        >
          {projects.map(({ id, name }) => (
            <option key={id} value={id}>
              {name}
            </option>
          ))}
        </select>
      ) : (
        <strong title="Project">
          <bdi>{project?.name}</bdi>
        </strong>
      )}
      <a class="badge" href="/account" title="Account">
        <bdi>{is_emergency ? "Operator" : user.name}</bdi>
      </a>
      {operator_role === "read-only" && <Badge>Read-only</Badge>}
      <a href="/manual">Manual</a>
      <button type="button" class="quiet" onClick={() => logOut().catch(notifyError)}>
        Log out
      </button>
    </div>
  );
}

/** Shows the page `/search` while the user types. */
function GlobalSearch({ url }: { url: URL }) {
  const isOpen = url.pathname === "/search";
  const toResults = (event: KeyboardEvent) => {
    if (!isOpen || event.isComposing || !["Enter", "ArrowDown"].includes(event.key)) return;
    event.preventDefault();
    document.querySelector<HTMLElement>("main :is(td, li) a")?.focus();
  };
  return (
    <search aria-label="All resources">
      <input
        id={SEARCH_ID}
        type="search"
        aria-label="Search by name, ID or address"
        aria-keyshortcuts="Control+K Meta+K"
        placeholder="Search by name, ID or address"
        value={(isOpen && url.searchParams.get("q")) || ""}
        maxLength={255}
        autocomplete="off"
        onInput={(event) => go(withQuery("/search", { q: event.currentTarget.value }), isOpen ? "replace" : "push")}
        onKeyDown={toResults}
      />
      <kbd>{/Mac|iP/.test(navigator.platform) ? "⌘" : "Ctrl"} K</kbd>
    </search>
  );
}

addEventListener("keydown", (event) => {
  const target = event.target as Element;
  const isSlash = event.key === "/" && !target.closest("input:not([type=checkbox]), textarea, select");
  if (!(isSlash || (/^k$/i.test(event.key) && (event.ctrlKey || event.metaKey))) || target.closest("dialog")) return;
  const box = (isSlash && document.querySelector("main search input")) || document.getElementById(SEARCH_ID);
  if (!(box instanceof HTMLInputElement)) return;
  event.preventDefault();
  box.focus();
  box.select();
});

/** The labels and paths of the entry's pages that the user may open. */
const listPages = (entry: MenuEntry | undefined) =>
  Object.entries(entry?.sections ?? {})
    .filter(([section]) => pagePath(section) && (me().project || !section))
    .map(([section, label]) => [label, `/${section}`]);

/** The other pages of the current menu entry. */
function RelatedPages({ section }: { section: string }) {
  const pages = listPages(menuEntryOf(section));
  return pages.length > 1 && <Tabs label="Related pages" tabs={pages} current={labelOf(section) ?? ""} />;
}

function Menu({ current, onChoice }: { current: MenuEntry | undefined; onChoice: () => void }) {
  const group = ([title, all]: [string, MenuEntry[]]) => {
    const entries = all.filter((entry) => listPages(entry).length);
    return (
      entries.length > 0 && (
        <div key={title}>
          {title && <small aria-hidden="true">{title}</small>}
          <ul aria-label={title || undefined}>
            {entries.map((entry) => (
              <li key={entry.label}>
                <a
                  href={listPages(entry)[0]?.[1]}
                  aria-current={entry === current ? "page" : undefined}
                  onClick={onChoice}
                >
                  {entry.label}
                </a>
              </li>
            ))}
          </ul>
        </div>
      )
    );
  };
  return (
    <div class="side">
      <nav id="menu" aria-label="Pages">
        {Object.entries(MENU).map(group)}
      </nav>
    </div>
  );
}

export function Frame() {
  const url = useShared(address);
  const [main, isFirst] = [useRef<HTMLElement>(null), useRef(true)];
  const section = url.pathname.split("/")[1] ?? "";
  const [isMenuOpen, setMenuOpen] = useState(false);
  useEffect(() => {
    // As after a document load, a screen reader starts at the new page.
    const isTyping = url.pathname === "/search" && document.activeElement?.id === SEARCH_ID;
    if (!isFirst.current && !isTyping) main.current?.focus({ preventScroll: true });
    isFirst.current = false;
    setMenuOpen(false);
    document.querySelector(".side [aria-current]")?.scrollIntoView({ block: "nearest" });
    if (!url.hash) scrollTo(0, 0);
  }, [url.pathname, url.searchParams.get("after"), url.searchParams.get("page")]);
  return (
    <div class={isMenuOpen ? "frame open" : "frame"}>
      <header class="top">
        <button type="button" class="skip" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <a class="brand" href="/">
          <img src="/console/icon.svg" alt="" /> <span>Mainstay</span>
        </a>
        {me().project && routes.has("search") && <GlobalSearch url={url} />}
        <button
          type="button"
          class="menu-button"
          aria-controls="menu"
          aria-expanded={isMenuOpen}
          onClick={() => setMenuOpen(!isMenuOpen)}
        >
          Menu
        </button>
        <Account />
      </header>
      <Menu current={menuEntryOf(section)} onChoice={() => setMenuOpen(false)} />
      <main ref={main} tabIndex={-1}>
        <RelatedPages section={section} />
        {pageAt(url.pathname)}
      </main>
      <JobDialogs />
      <Notices />
    </div>
  );
}
