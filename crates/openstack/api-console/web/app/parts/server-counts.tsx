// The number of running and stopped servers of the project, or for an operator of the cell.

import { number } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";

/** A server on a host that does not answer retains its status, so during an outage the count is qualified. */
export function ServerCounts({ hasOutage }: { hasOutage?: boolean }) {
  const counts = useGet<Record<string, number>>(cell("server-counts"), ["server"]).value;
  if (!counts) return null;
  const { ACTIVE = 0, SHUTOFF = 0, ERROR = 0, ...rest } = counts;
  const others = Object.values(rest).reduce((sum, count) => sum + count, 0);
  const parts = [
    `${number(ACTIVE)} ${hasOutage ? "last seen running" : "running"}`,
    `${number(SHUTOFF)} stopped`,
    ERROR && `${number(ERROR)} failed`,
    others && `${number(others)} other`,
  ];
  return <>{parts.filter(Boolean).join(", ")}</>;
}
