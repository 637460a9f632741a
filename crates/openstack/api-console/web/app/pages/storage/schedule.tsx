// The backup schedule of one volume or server, with its next and last backup.

import type { ComponentChildren } from "preact";
import { dateTime } from "../../lib/format";
import { nextBackup, policyOf, type Scheduled } from "../../lib/schedule";
import { JobBar, offeredFor } from "../../parts/jobs";
import { Empty, Facts, Section } from "../../parts/page";
import { Ago, State } from "../../parts/values";
import { type ScheduledKind, scheduleJobs } from "./schedule-jobs";

export interface LastBackup {
  status: string;
  created_at: string;
}

export function NextBackup({ of }: { of: Scheduled }) {
  const at = nextBackup(of);
  return at ? <time dateTime={new Date(at / 1000).toISOString()}>{dateTime(at)}</time> : null;
}

export const lastBackup = (it: LastBackup | undefined) =>
  it && (
    <>
      <State state={it.status} /> <Ago at={it.created_at} />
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
          "Next backup": <NextBackup of={of} />,
          "Last backup": lastBackup(last) ?? "None yet",
        }}
      />
    ) : (
      <Empty>This {kind} is not backed up automatically.</Empty>
    )}
    {children}
  </Section>
);
