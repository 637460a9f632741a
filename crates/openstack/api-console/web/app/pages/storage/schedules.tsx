// The volumes and servers that have a backup schedule.

import { pageAfter } from "../../lib/lists";
import { listSchedules, type ScheduledKind, type ScheduleRow } from "../../lib/schedule";
import { nameColumn, projectColumn } from "../../parts/columns";
import { List } from "../../parts/list";
import { Page } from "../../parts/page";
import { BackupTabs } from "./copies";
import { dueTime, lastBackup } from "./schedule";
import { newSchedule, scheduleJobs } from "./schedule-jobs";

const list = (kind: ScheduledKind, title: string) => (
  <List<ScheduleRow>
    kind={kind}
    title={title}
    sort="name"
    load={async ({ q, sort, after, query }) => ({
      rows: await listSchedules(kind, { search: q, sort, project: query?.project_id, ...pageAfter(after) }),
    })}
    topics={["backup schedule"]}
    create={newSchedule(kind)}
    jobs={(row) => scheduleJobs(kind, row)}
    empty={`No ${kind} is backed up automatically.`}
    columns={[
      nameColumn(kind),
      { name: "Policy", kind: "text", cell: (it) => <bdi>{it.policy}</bdi> },
      projectColumn(),
      { name: "Last backup", kind: "wide", cell: (it) => lastBackup(it.last) ?? "–" },
      { name: "Next backup", kind: "wide", cell: (it) => dueTime(it.due_us) },
    ]}
  />
);

export const Schedules = () => (
  <Page title="Backups" command="openstack volume list --long; openstack server list --long">
    <BackupTabs current="Schedules" />
    {list("volume", "Volumes")}
    {list("server", "Servers")}
  </Page>
);
