// A line chart of one or two series over time, with a readout for the pointer and the keyboard.

import { age } from "../lib/format";
import "../style/graph.css";

export interface Line {
  /** Empty for the only line of a chart. */
  name: string;
  /** One for each slot of the timeline; `null` is a gap. */
  values: (number | null)[];
  current: number | null | undefined;
}

/** The time axis and the cursor, which the charts of a card share. */
export interface Timeline {
  slots: number;
  seconds: number;
  timeOf: (slot: number) => string;
  /** The slot that is read out; without one, the current values are. */
  cursor: number | undefined;
  setCursor: (slot: number | undefined) => void;
}

interface ChartProps {
  name: string;
  lines: Line[];
  timeline: Timeline;
  format: (value: number) => string;
  /** The top of the axis for the highest value. */
  scale: (peak: number) => number;
  /** The capacity, in words. */
  of?: string;
  isLoading: boolean;
}

/** The SVG path of `values`, as lines or as the areas below them. A line starts with a tiny step, so a single point is a dot. */
function pathOf(values: Line["values"], top: number, isArea: boolean): string {
  const segments = values.map((value, at) => {
    if (value === null) return "";
    const point = `${at} ${(100 - (100 * value) / top).toFixed(1)}`;
    const start = values[at - 1] == null ? (isArea ? `M${at} 100` : `M${point}h.02`) : "";
    return `${start}L${point}${isArea && values[at + 1] == null ? "V100" : ""}`;
  });
  return segments.join("");
}

const measured = (line: Line) => line.values.filter((value) => value !== null);

export function Chart({ name, lines, timeline, format, scale, of, isLoading }: ChartProps) {
  const { slots, seconds, timeOf, cursor, setCursor } = timeline;
  const [last, all, period] = [slots - 1, lines.flatMap(measured), age(seconds * 1e6)];
  const top = scale(Math.max(0, ...all)) || 1;
  const text = (value: number | null | undefined) => (value == null ? "–" : format(value));
  const summaries = lines.map((line) => {
    const values = measured(line);
    const average = values.reduce((sum, value) => sum + value, 0) / values.length;
    return `${line.name} ${values.length ? `average ${text(average)}, peak ${text(Math.max(...values))}` : "no data"}`;
  });
  const slot = cursor ?? last;
  const readout = lines.map(
    (line) => `${line.name} ${line.values[slot] == null ? "no data" : text(line.values[slot])}`,
  );
  function follow(event: PointerEvent): void {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    setCursor(Math.round(Math.min(Math.max((event.clientX - left) / width, 0), 1) * last));
  }
  return (
    <figure class="chart">
      <figcaption>
        <b>{name}</b>
        {lines.map((line) => (
          <span key={line.name}>
            {line.name && <small class="key">{line.name}</small>}{" "}
            {text(cursor === undefined ? line.current : line.values[cursor])} {of && <small>of {of}</small>}
          </span>
        ))}
      </figcaption>
      <div class="scale" aria-hidden="true">
        {all.length > 0 && [top, top / 2, 0].map((value) => <small key={value}>{value && format(value)}</small>)}
      </div>
      <div class="plot" onPointerDown={follow} onPointerMove={follow} onPointerLeave={() => setCursor(undefined)}>
        <svg
          viewBox={`0 0 ${last} 100`}
          preserveAspectRatio="none"
          role="img"
          aria-label={`${name} in the last ${period}: ${summaries.join("; ")}`}
        >
          <path class="grid" d={`M0 0H${last}M0 50H${last}M0 100H${last}`} />
          {lines.map((line) => (
            <g key={line.name}>
              <path class="area" d={pathOf(line.values, top, true)} />
              <path d={pathOf(line.values, top, false)} />
            </g>
          ))}
          {cursor !== undefined && <path class="cursor" d={`M${cursor} 0V100`} />}
        </svg>
        {all.length ? (
          <input
            type="range"
            max={last}
            value={slot}
            aria-label={`${name} over time`}
            aria-valuetext={`${timeOf(slot)}: ${readout.join(", ")}`}
            onInput={(event) => setCursor(event.currentTarget.valueAsNumber)}
            onFocus={() => setCursor(slot)}
            onBlur={() => setCursor(undefined)}
          />
        ) : (
          <small>{isLoading ? "Loading…" : "No data"}</small>
        )}
      </div>
      <small class="times" aria-hidden="true">
        <span>{period} ago</span>
        <b>{cursor !== undefined && all.length > 0 && timeOf(cursor)}</b>
        <span>now</span>
      </small>
    </figure>
  );
}
