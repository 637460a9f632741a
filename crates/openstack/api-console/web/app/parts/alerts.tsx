// The alerts of an overview page.

import type { ComponentChildren } from "preact";
import { formatReason } from "../lib/format";
import { compute } from "../lib/http";
import { type LoadState, useGet } from "../lib/load";
import type { Server } from "../lib/openstack";
import { isOperator } from "../lib/session";
import { Message } from "./message";
import { Loading, Problem, Section } from "./page";
import type { Tone } from "./values";

/** The number of rows in each list of an overview. */
export const FEW = 6;

export type Alert = [key: string, tone: Tone, text: ComponentChildren];

export function useServersIn(status: string): LoadState<{ servers: Server[] }> {
  return useGet(compute("servers/detail", { status, limit: FEW + 1, all_tenants: isOperator() }), ["server"]);
}

export function alertsOf(servers: Server[] = [], tone: Tone, say: (server: Server) => string): Alert[] {
  return servers.map((server, at) => [
    server.id,
    tone,
    at < FEW ? (
      <>
        <a href={`/servers/${server.id}`}>
          <bdi>{server.name}</bdi>
        </a>{" "}
        <bdi>
          <Message text={say(server)} />
        </bdi>
      </>
    ) : (
      <a href={`/servers?status=${server.status}`}>More servers in this state</a>
    ),
  ]);
}

export const failure = (server: Server) => `has failed: ${formatReason(server.fault?.message ?? "unknown reason")}`;

/** Items of a list of concerns. */
export const AlertItems = ({ alerts }: { alerts: Alert[] }) =>
  alerts.map(([key, tone, text]) => (
    <li key={key} class={tone}>
      {text}
    </li>
  ));

export function Alerts({ concerns, from }: { concerns: Alert[]; from: LoadState<unknown>[] }) {
  const isKnown = from.every(({ value }) => value !== undefined);
  return (
    <Section title="Alerts">
      <Problem error={from.find(({ error }) => error)?.error} />
      {concerns.length > 0 && (
        <ul class="concerns">
          <AlertItems alerts={concerns} />
        </ul>
      )}
      {!concerns.length &&
        (isKnown ? (
          <ul class="concerns">
            <li class="good">No alerts.</li>
          </ul>
        ) : (
          <Loading />
        ))}
    </Section>
  );
}
