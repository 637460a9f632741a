// The backup schedule of one volume or server, with its next and last backup.

import type { ComponentChildren } from "preact";
import { dateTime } from "../../lib/format";
import { useFetch } from "../../lib/load";
import { type LastBackup, listSchedules, policyOf, type Scheduled, type ScheduledKind } from "../../lib/schedule";
import { JobBar, offeredFor } from "../../parts/jobs";
import { Empty, Facts, Section } from "../../parts/page";
import { Ago, State } from "../../parts/values";
import { scheduleJobs } from "./schedule-jobs";

export const dueTime = (at: number | null | undefined) =>
  at ? <time dateTime={new Date(at / 1000).toISOString()}>{dateTime(at)}</time> : "–";

function NextBackup({ kind, of }: { kind: ScheduledKind; of: Scheduled }) {
  const key = `${of.id} ${policyOf(of)}`;
  const { value, isStale } = useFetch(key, ["backup schedule"], () => listSchedules(kind, { id: of.id }));
  return <>{dueTime(isStale ? null : value?.[0]?.due_us)}</>;
}

export const lastBackup = (it: LastBackup | null | undefined) =>
  it && (
    <>
      <State state={it.status} /> {it.created_at && <Ago at={it.created_at} />}
    </>
  );

interface ScheduleProps {
  kind: ScheduledKind;
  of: Scheduled;
  last: LastBackup | undefined;
  /** The latest failure. */
  children?: ComponentChildren;
}

export const Schedule = ({ kind, of, last, children }: ScheduleProps) => (
  <Section title="Backup schedule" actions={<JobBar jobs={offeredFor(of, scheduleJobs(kind, of))} subject="" />}>
    {policyOf(of) ? (
      <Facts
        facts={{
          Policy: <bdi>{policyOf(of)}</bdi>,
          "Next backup": <NextBackup kind={kind} of={of} />,
          "Last backup": lastBackup(last) ?? "None yet",
        }}
      />
    ) : (
      <Empty>This {kind} is not backed up automatically.</Empty>
    )}
    {children}
  </Section>
);
