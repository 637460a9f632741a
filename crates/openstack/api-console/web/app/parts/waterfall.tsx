// What happened when, as bars on one line of time.

import { span } from "../lib/words";

export interface Stretch {
  name: string;
  /** Where it ran. */
  place?: string;
  depth?: number;
  start: number;
  took: number;
  error: string;
}

const DEPTH_MAX = 6;

export function Waterfall({ stretches, label }: { stretches: Stretch[]; label: string }) {
  const begin = Math.min(...stretches.map(({ start }) => start));
  const whole = Math.max(...stretches.map(({ start, took }) => start + took - begin), 1);
  const percent = (part: number) => `${(part / whole) * 100}%`;
  return (
    <ol class="waterfall" aria-label={label}>
      {stretches.map(({ name, place, depth = 0, start, took, error }) => (
        <li key={`${name} ${start} ${place}`} class={error ? "bad" : undefined}>
          <span style={{ paddingLeft: `${Math.min(depth, DEPTH_MAX) * 0.75}rem` }}>
            {name} <small>{place}</small>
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
