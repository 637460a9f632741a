// A timeline of bars.

import { span } from "../lib/format";

export interface TimelineBar {
  name: string;
  /** The process that ran it. */
  process?: string;
  depth?: number;
  start: number;
  took: number;
  error: string;
}

const DEPTH_MAX = 6;

export function Waterfall({ bars, label }: { bars: TimelineBar[]; label: string }) {
  const begin = Math.min(...bars.map(({ start }) => start));
  const whole = Math.max(...bars.map(({ start, took }) => start + took - begin), 1);
  const percent = (part: number) => `${(part / whole) * 100}%`;
  return (
    <ol class="waterfall" aria-label={label}>
      {bars.map(({ name, process, depth = 0, start, took, error }) => (
        <li key={`${name} ${start} ${process}`} class={error ? "bad" : undefined}>
          <span style={{ paddingLeft: `${Math.min(depth, DEPTH_MAX) * 0.75}rem` }}>
            {name} <small>{process}</small>
          </span>
          <span class="track" title={`from ${span(start - begin)}`}>
            <i style={{ left: percent(start - begin), width: percent(took) }} />
          </span>
          <span class="figure">{span(took)}</span>
          {error && (
            <p>
              <bdi>{error}</bdi>
            </p>
          )}
        </li>
      ))}
    </ol>
  );
}
