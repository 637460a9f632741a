// Page building blocks: heading, sections and the equivalent command.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import type { ApiError } from "../lib/http";
import type { LoadState } from "../lib/load";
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
      <Command text={command} />
    </>
  );
}

export function Command({ text }: { text: string }) {
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => notify("Copied."),
      () => notify("Select the text to copy it."),
    );
  return (
    <div class="command">
      <span>In a shell</span>
      <code>{text}</code>
      <button type="button" class="quiet" onClick={copy} aria-label="Copy the command">
        Copy
      </button>
    </div>
  );
}

export function Section(props: { title: string; actions?: ComponentChildren; children?: ComponentChildren }) {
  return (
    <section class="card">
      <header>
        <h2>
          <bdi>{props.title}</bdi>
        </h2>
        <div class="actions">{props.actions}</div>
      </header>
      {props.children}
    </section>
  );
}

export function Tabs({ label, tabs, current }: { label: string; tabs: string[][]; current: string }) {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(([name, address]) => (
        <a key={name} href={address} aria-current={name === current ? "page" : undefined}>
          {name}
        </a>
      ))}
    </nav>
  );
}

export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {facts
        .filter(([, value]) => value)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

/** A message from the cell, with commands in backticks. */
export function Message({ text }: { text: string }) {
  return <>{text.split("`").map((part, at) => (at % 2 ? <code key={part}>{part}</code> : part))}</>;
}

export function Problem({ error }: { error: ApiError | undefined }) {
  if (!error) return null;
  const end = /[.?!]$/.test(error.message) ? "" : ".";
  return (
    <p class="note bad" role="alert">
      <bdi>
        <Message text={error.message} />
      </bdi>
      {end} {error.advice}
    </p>
  );
}

export const Empty = ({ children }: { children: ComponentChildren }) => <p class="empty">{children}</p>;

/** Renders loaded data, or the loading or error state. */
export function When<T>({ loaded, children }: { loaded: LoadState<T>; children: (value: T) => ComponentChildren }) {
  return (
    <>
      <Problem error={loaded.error} />
      {loaded.value !== undefined ? children(loaded.value) : !loaded.error && <p class="empty waiting">Loading…</p>}
    </>
  );
}
