// The path of one request through all processes.

import { OF_OPERATIONS, type Span, type Trace } from "../lib/cell";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { Empty, Page, Section, When } from "../parts/page";
import { Name } from "../parts/values";
import { type Stretch, Waterfall } from "../parts/waterfall";
import { actionWord } from "./server/history";

const SHOWN_MAX = 500;

/** Each span below the one that it is part of. One whose parent is forgotten stands at the top. */
function nested(spans: Span[]): Stretch[] {
  const known = new Set(spans.map(({ id }) => id));
  const below = (parent: number, depth: number): Stretch[] =>
    spans
      .filter((it) => (known.has(it.parent) ? it.parent : 0) === parent)
      .flatMap(({ id, name, process, start_us, took_us, error }) => [
        {
          name: name.replace(/^\/mainstay[\w.]*\.(\w+)Service\//, "call $1."),
          place: process,
          depth,
          start: start_us,
          took: took_us,
          error,
        },
        ...below(id, depth + 1),
      ]);
  return below(0, 0);
}

export function RequestPage({ id }: { id: string }) {
  const loaded = useGet<Trace>(cell("trace", { subject: id }), OF_OPERATIONS);
  return (
    <Page
      title="Path of a request"
      within={["Events", "/events"]}
      beside={<code>{id}</code>}
      command={`mainstay trace ${id}`}
    >
      <When loaded={loaded}>
        {({ spans, actions, silent }) => (
          <>
            {silent.length > 0 && <p class="note">Parts may be missing: {silent.join(", ")} did not answer.</p>}
            {actions.slice(0, 20).map(({ server, action, message, steps }) => (
              <Section
                key={server}
                title={`${actionWord(action)}, as it is on record`}
                actions={<Name kind="server" id={server} />}
              >
                {message && (
                  <p class="note bad">
                    <bdi>{message}</bdi>
                  </p>
                )}
                <Waterfall
                  label="Steps"
                  stretches={steps.map((it) => ({
                    name: it.undo ? `undo: ${it.name}` : it.name,
                    start: it.start_us,
                    took: it.took_us,
                    error: it.error,
                  }))}
                />
              </Section>
            ))}
            <Section title="Through all processes">
              {spans.length ? (
                <Waterfall label="Spans" stretches={nested(spans.slice(0, SHOWN_MAX))} />
              ) : (
                <Empty>No process remembers it: they keep their recent past only.</Empty>
              )}
            </Section>
          </>
        )}
      </When>
    </Page>
  );
}
