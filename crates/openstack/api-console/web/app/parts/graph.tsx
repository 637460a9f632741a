// The load of servers and nodes, from the buffers on the nodes.

import { useEffect, useMemo, useState } from "preact/hooks";
import { go, here, useQuery } from "../lib/address";
import { bytes, count, number } from "../lib/format";
import { cell, get } from "../lib/http";
import { type LoadState, useFetch, useGet } from "../lib/load";
import { Chart, type Timeline } from "./chart";
import { Message } from "./message";
import { Empty, Problem, Section } from "./page";

/** `cpu` is in percent of all CPUs, `memory` and `storage` are used bytes, and the others are bytes per second. */
type Series = "cpu" | "memory" | "storage" | "read" | "write" | "receive" | "transmit";
type Sizes = Record<"cpus" | "memory_bytes" | "storage_bytes", number>;
export type NodeLoad = Sizes & Record<Series, number>;

interface History {
  /** The seconds that each point covers. */
  step: number;
  /** The seconds since the start of the last point. */
  age: number;
  current: Sizes & Record<Series, number | null>;
  series: Record<Series, (number | null)[]>;
}

/** Without a `problem` it has a history. `received` is in seconds since 1970. */
type HistoryResponse = Partial<History> & { problem?: string; received: number };

const REFRESH_MS = 15_000;
/** For a server or node without a current value, which may be starting. */
const REFRESH_SOON_MS = 5000;
/** The lengths of the time axis, in seconds. A short history gets a short axis, where its shape is visible. */
const SPANS = [300, 900, 1800, 3600, 7200, 21_600, 43_200, 86_400];
const SLOTS_MIN = 20;

const percent = (value: number) => `${number(value)}%`;
const percentScale = (peak: number) => [10, 20, 50].find((top) => top >= peak) ?? 100;
const RATE = {
  format: (value: number) => `${bytes(value)}/s`,
  scale: (peak: number) => 2 ** Math.ceil(Math.log2(Math.max(peak, 1024))),
};
const shareOf = (size = 0, remark = "") => ({
  format: bytes,
  // Values exceed the size after a resize.
  scale: (peak: number) => Math.max(peak, size),
  of: size ? bytes(size) + remark : "",
});

/** Measurements are not in the store, so the change stream does not report them. */
function useRefresh({ reload }: LoadState<unknown>, ms: number): void {
  useEffect(() => {
    const timer = setInterval(() => document.hidden || reload(), ms);
    return () => clearInterval(timer);
  }, [ms]);
}

/** The current load of the nodes, by name. Nodes that do not respond are absent. */
export function useNodeLoads(): Map<string, NodeLoad> {
  const loaded = useGet<{ nodes?: Record<string, NodeLoad> }>(cell("load/nodes"), []);
  useRefresh(loaded, REFRESH_MS);
  return useMemo(() => new Map(Object.entries(loaded.value?.nodes ?? {})), [loaded.value]);
}

/** Without a history these are empty frames, so that the page does not move when it arrives. */
function Charts({ history, isNode }: { history: HistoryResponse | undefined; isNode: boolean }) {
  const [cursor, setCursor] = useState<number>();
  const { step = 15, age = 0, received = 0, current, series } = history ?? {};
  // The empty slots after the last point.
  const idle = current?.cpu == null ? Math.floor(age / step) : 0;
  const used = (series?.cpu.length ?? 0) + idle;
  const seconds = SPANS.find((span) => span >= Math.max(used, SLOTS_MIN) * step) ?? used * step;
  const slots = seconds / step;
  const timeOf = (slot: number) => {
    const start = Math.round((received - age) / step) + slot - (slots - 1 - idle);
    return new Date(start * step * 1000).toLocaleTimeString([], { timeStyle: step < 60 ? "medium" : "short" });
  };
  const timeline: Timeline = { slots, seconds, timeOf, cursor: cursor && Math.min(cursor, slots - 1), setCursor };
  const line = (key: Series, name = "") => ({
    name,
    values: Array.from({ length: slots }, (_, slot) => series?.[key][slot - slots + used] ?? null),
    current: current?.[key],
  });
  const cpus = current ? count(current.cpus, isNode ? "CPU" : "vCPU") : "";
  const charts = [
    { name: "CPU", lines: [line("cpu")], format: percent, scale: percentScale, of: cpus },
    { name: "Memory", lines: [line("memory")], ...shareOf(current?.memory_bytes, isNode ? "" : ", with caches") },
    { name: "Disk", lines: [line("read", "Read"), line("write", "Write")], ...RATE },
    { name: "Network", lines: [line("receive", "In"), line("transmit", "Out")], ...RATE },
    ...(isNode ? [{ name: "Storage", lines: [line("storage")], ...shareOf(current?.storage_bytes) }] : []),
  ];
  return (
    <div class="charts">
      {charts.map((chart) => (
        <Chart key={chart.name} {...chart} timeline={timeline} isLoading={!history} />
      ))}
    </div>
  );
}

function Graphs({ id, name }: { id?: string; name?: string }) {
  const period = useQuery()[0].period === "day" ? "day" : "";
  const path = cell(id ? "load/server" : "load/node", { id, name, period });
  const loaded = useFetch(path, id ? [`server/${id}`] : [], async () => ({
    ...(await get<HistoryResponse>(path)),
    received: Date.now() / 1000,
  }));
  const { value, error } = loaded;
  useRefresh(loaded, value?.current?.cpu == null ? REFRESH_SOON_MS : REFRESH_MS);
  const periods = Object.entries({ Hour: "", Day: "day" }).map(([label, to]) => (
    <button
      key={label}
      type="button"
      class="quiet period"
      aria-pressed={to === period}
      onClick={() => go(here({ period: to }), "replace")}
    >
      {label}
    </button>
  ));
  return (
    <Section title="Load" actions={periods}>
      <Problem error={error} />
      {value?.problem ? (
        <p class="note warn" role="status">
          <bdi>
            <Message text={value.problem} />
          </bdi>
        </p>
      ) : value && !value.series?.cpu.length ? (
        <Empty>
          No measurements in the last {period || "hour"}.{id && " A server is measured while it runs."}
        </Empty>
      ) : (
        (value || !error) && <Charts history={value} isNode={!id} />
      )}
    </Section>
  );
}

export const ServerGraphs = ({ id }: { id: string }) => <Graphs key={id} id={id} />;
export const NodeGraphs = ({ name }: { name: string }) => <Graphs key={name} name={name} />;
