// The three questions with which the operator's overview begins.

import type { CellProblem, Status } from "../lib/cell";
import { capital, count, number } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { CHECKLIST, type Item, useChecklist } from "../lib/setup";
import { type Alert, AlertItems, alertsOf, failure, useServersIn } from "../parts/alerts";
import { Message } from "../parts/message";
import { Problem, Section, When } from "../parts/page";
import { Ago, type Tone } from "../parts/values";
import { Outages } from "./outages";

const PROBLEMS_MAX = 12;

interface ProtectionTotals {
  servers: number;
  on_local_disks: number;
  with_offsite_copy: number;
  oldest_copy_us: number | null;
}

const alert = (tone: Tone, text: string): Alert => [text, tone, <Message text={text} />];
const needsAction = (problem: CellProblem) => problem.severity !== "notice";

function Impact({ status }: { status: Status }) {
  const failed = useServersIn("ERROR");
  const outages = status.problems.filter((it) => it.cause && needsAction(it));
  const others = failed.value?.servers.filter(({ id }) => !outages.some(({ subject }) => subject === id)) ?? [];
  // A full or silent store also affects tenants, without naming any of their resources.
  const isCertain = !status.problems.some((it) => it.severity === "critical");
  return (
    <Section title="Is a tenant affected now?">
      <Problem error={failed.error} />
      <ul class="concerns">
        <Outages problems={outages} />
        <AlertItems alerts={alertsOf(others, "warn", failure)} />
        {!outages.length && !others.length && (
          <li class={isCertain ? "good" : "warn"}>
            {isCertain
              ? "No. All servers, volumes, routers and load balancers are as their tenants have requested."
              : "No resource is known to be down, but the cell has a critical problem. It is listed below."}
          </li>
        )}
      </ul>
    </Section>
  );
}

function HostLoss({ status, totals }: { status: Status; totals: ProtectionTotals }) {
  const { servers = 0, recovered = 0 } = status.forecast ?? {};
  if (!servers) return null;
  if (recovered === servers) return <li class="good">A host: all its servers restart on other hosts.</li>;
  return (
    <li class="warn">
      A host: <a href="/failover">{`${number(servers - recovered)} of ${count(servers, "server")}`}</a> would not
      restart elsewhere.{" "}
      {totals.on_local_disks > 0 &&
        `${number(totals.on_local_disks)} would lose their disks if that host is destroyed.`}
    </li>
  );
}

function SiteLoss({ totals }: { totals: ProtectionTotals }) {
  const { servers, with_offsite_copy: copied, oldest_copy_us: oldest } = totals;
  return (
    <li class={copied === servers ? "good" : "warn"}>
      The site:{" "}
      {copied === servers
        ? "every server has a backup outside it."
        : `${number(servers - copied)} of ${count(servers, "server")} would be lost, for lack of an automatic backup outside it.`}{" "}
      {oldest && (
        <>
          The oldest is from <Ago at={oldest} />.
        </>
      )}
    </li>
  );
}

function Exposure({ status }: { status: Status }) {
  // It reads every server, so only a change of their number, their backups or their disks repeats it.
  const totals = useGet<ProtectionTotals>(cell("protection", { servers: status.servers }), [
    "copy outside the site",
    "volume",
  ]);
  const voters = status.etcd_members.filter((it) => !it.learner);
  const hasSpare = voters.filter((it) => it.healthy).length - 1 > voters.length / 2;
  return (
    <Section title="What would a failure cost?">
      <When loaded={totals}>
        {(known) => (
          <ul class="concerns">
            <HostLoss status={status} totals={known} />
            <li class={hasSpare ? "good" : "warn"}>
              A control host:{" "}
              {hasSpare ? "the API continues." : "nothing could be changed until it returns. Guests keep running."}
            </li>
            {known.servers > 0 && <SiteLoss totals={known} />}
          </ul>
        )}
      </When>
    </Section>
  );
}

function listAlerts({ problems, troubles, last_audit, limited }: Status): Alert[] {
  // The previous release reports only `troubles`.
  const all = problems.length
    ? problems
        .filter((it) => needsAction(it) && !it.cause)
        .map((it) => alert(it.severity === "warning" ? "warn" : "bad", it.message))
    : troubles.map((text) => alert("bad", text));
  if (all.length > PROBLEMS_MAX)
    all.splice(
      PROBLEMS_MAX,
      all.length,
      alert("warn", `${number(all.length - PROBLEMS_MAX)} more: \`mainstay status\``),
    );
  if (problems.some((it) => it.cause && needsAction(it)))
    all.unshift(alert("bad", "Apply the fixes for the affected tenants above."));
  for (const { about, text, next } of last_audit?.findings ?? [])
    all.push(alert("bad", `Inconsistency: ${about}: ${text}. ${capital(next)}`));
  const throttled = new Set(limited.filter((it) => it.refused).map((it) => it.id)).size;
  if (throttled)
    all.push(["", "warn", <a href="/throttling">Requests of {count(throttled, "client")} were refused by a limit.</a>]);
  return all;
}

function Actions({ status }: { status: Status }) {
  const done = useChecklist().value?.done;
  const alerts = listAlerts(status);
  const open = Object.entries(CHECKLIST).filter(([item]) => done && !done.includes(item as Item));
  return (
    <Section title="What must I do?">
      <ul class="concerns">
        <AlertItems alerts={alerts} />
        {open.length > 0 && (
          <li class="warn">
            <a href="/setup">Continue the set-up</a>: {open.map(([, label]) => label).join(", ")}.
          </li>
        )}
        {!alerts.length && <li class="good">Nothing needs a repair.</li>}
      </ul>
      {status.notices.length > 0 && (
        <details>
          <summary>{count(status.notices.length, "notice")}, for your information</summary>
          <ul class="concerns">
            <AlertItems alerts={status.notices.map((it) => alert("idle", it.message))} />
          </ul>
        </details>
      )}
    </Section>
  );
}

export const Answers = ({ status }: { status: Status }) => (
  <>
    <Impact status={status} />
    <Exposure status={status} />
    <Actions status={status} />
  </>
);
