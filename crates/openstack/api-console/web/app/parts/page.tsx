// Page building blocks: heading, sections and the equivalent command.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { go } from "../lib/address";
import type { ApiError } from "../lib/http";
import type { LoadState } from "../lib/load";
import { Explanation } from "./jobs";
import { notify } from "./notices";

interface PageProps {
  title: string;
  /** The parent page. */
  within?: [name: string, address: string];
  beside?: ComponentChildren;
  actions?: ComponentChildren;
  command: string;
  children?: ComponentChildren;
}

export function Page({ title, within, beside, actions, command, children }: PageProps) {
  useEffect(() => {
    document.title = `${title} · Mainstay`;
  }, [title]);
  return (
    <>
      <header class="heading">
        {within && (
          <a class="above" href={within[1]}>
            {within[0]}
          </a>
        )}
        <h1>
          <bdi>{title}</bdi>
        </h1>
        {beside}
        <div class="actions">{actions}</div>
      </header>
      {children}
      {command && <Command text={command} />}
    </>
  );
}

/** Text to copy, such as a command or a secret. `name` completes the button's label. */
export function Copyable({ text, label, name = label }: { text: string; label?: string; name?: string | undefined }) {
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => notify("Copied."),
      () => notify("Select the text to copy it."),
    );
  return (
    <div class="copyable">
      {label && <span>{label}</span>}
      <code>{text}</code>
      <button type="button" class="quiet" onClick={copy}>
        Copy<span class="unseen"> {name}</span>
      </button>
    </div>
  );
}

export const Command = ({ text }: { text: string }) => (
  <div class="command">
    <Copyable text={text} label="CLI" name="the command" />
  </div>
);

export function Section(props: {
  title?: string | undefined;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}) {
  return (
    <section class="card">
      {(props.title || props.actions) && (
        <header>
          {props.title && (
            <h2>
              <bdi>{props.title}</bdi>
            </h2>
          )}
          <div class="actions">{props.actions}</div>
        </header>
      )}
      {props.children}
    </section>
  );
}

/** A statistic. Tiles go into `<div class="tiles">`. */
export function Tile(props: {
  name: string;
  to?: string | undefined;
  figure: ComponentChildren;
  children?: ComponentChildren;
}) {
  const Tag = (props.to ? "a" : "div") as "a";
  return (
    <Tag class="card tile" href={props.to}>
      <span>{props.name}</span>
      <strong>{props.figure}</strong>
      <small>{props.children}</small>
    </Tag>
  );
}

export function Redirect({ to }: { to: string }) {
  useLayoutEffect(() => go(to, "replace"), [to]);
  return null;
}

export function Tabs({ label, tabs, current }: { label: string; tabs: string[][]; current: string }) {
  const bar = useRef<HTMLElement>(null);
  // On a phone the bar scrolls sideways. The observer also reports the initial size.
  useEffect(() => {
    const observer = new ResizeObserver(() => {
      const tab = bar.current?.querySelector("[aria-current]")?.getBoundingClientRect();
      if (tab) bar.current?.scrollBy(tab.left + (tab.width - innerWidth) / 2, 0);
    });
    if (bar.current) observer.observe(bar.current);
    return () => observer.disconnect();
  }, [current]);
  return (
    <nav ref={bar} class="tabs" aria-label={label}>
      {tabs.map(([name, address]) => (
        <a key={name} href={address} aria-current={name === current ? "page" : undefined}>
          {name}
        </a>
      ))}
    </nav>
  );
}

/** Labelled values. Empty ones are omitted. */
export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(facts)
        .filter(([, value]) => value || value === 0)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

/** A failed request. `onFixed` runs after one of its fixes has succeeded. */
export function Problem({ error, onFixed }: { error: ApiError | undefined; onFixed?: () => void }) {
  if (!error) return null;
  return (
    <p class="note bad" role="alert">
      <Explanation error={error} onFixed={onFixed} />
    </p>
  );
}

export const Empty = ({ children }: { children: ComponentChildren }) => <p class="empty">{children}</p>;
export const Loading = () => <p class="empty waiting">Loading…</p>;

/** Renders loaded data, or the loading or error state. */
export function When<T>({ loaded, children }: { loaded: LoadState<T>; children: (value: T) => ComponentChildren }) {
  return (
    <>
      <Problem error={loaded.error} />
      {loaded.value !== undefined ? children(loaded.value) : !loaded.error && <Loading />}
    </>
  );
}
