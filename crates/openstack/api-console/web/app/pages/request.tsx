// The trace of one request across all processes.

import { OPERATION_TOPICS, type Span, type Trace } from "../lib/cell";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { Empty, Page, Section, When } from "../parts/page";
import { Name } from "../parts/values";
import { type TimelineBar, Waterfall } from "../parts/waterfall";
import { actionWord } from "./server/history";

const SHOWN_MAX = 500;

/** Nests each span under its parent. A span whose parent has expired becomes a root. */
function nested(spans: Span[]): TimelineBar[] {
  const known = new Set(spans.map(({ id }) => id));
  const below = (parent: number, depth: number): TimelineBar[] =>
    spans
      .filter((it) => (known.has(it.parent) ? it.parent : 0) === parent)
      .flatMap(({ id, name, process, start_us, took_us, error }) => [
        {
          name: name.replace(/^\/mainstay[\w.]*\.(\w+)Service\//, "call $1."),
          process,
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
  const loaded = useGet<Trace>(cell("trace", { subject: id }), OPERATION_TOPICS);
  return (
    <Page
      title="Request trace"
      within={["Events", "/events"]}
      beside={<code>{id}</code>}
      command={`mainstay trace ${id}`}
    >
      <When loaded={loaded}>
        {({ spans, actions, silent }) => (
          <>
            {silent.length > 0 && <p class="note">Parts may be missing: {silent.join(", ")} did not respond.</p>}
            {actions.slice(0, 20).map(({ server, action, message, steps }) => (
              <Section
                key={server}
                title={`${actionWord(action)}: recorded steps`}
                actions={<Name kind="server" id={server} />}
              >
                {message && (
                  <p class="note bad">
                    <bdi>{message}</bdi>
                  </p>
                )}
                <Waterfall
                  label="Steps"
                  bars={steps.map((it) => ({
                    name: it.undo ? `undo: ${it.name}` : it.name,
                    start: it.start_us,
                    took: it.took_us,
                    error: it.error,
                  }))}
                />
              </Section>
            ))}
            <Section title="Full trace">
              {spans.length ? (
                <Waterfall label="Spans" bars={nested(spans.slice(0, SHOWN_MAX))} />
              ) : (
                <Empty>The trace has expired: processes retain only recent spans.</Empty>
              )}
            </Section>
          </>
        )}
      </When>
    </Page>
  );
}
