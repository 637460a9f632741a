// The volumes and servers that have a backup schedule.

import { listResources } from "../../lib/lists";
import { policyOf, type Scheduled } from "../../lib/schedule";
import { nameColumn, projectColumn } from "../../parts/columns";
import { List } from "../../parts/list";
import { Page } from "../../parts/page";
import { BackupTabs } from "./copies";
import { type LastBackup, lastBackup, NextBackup } from "./schedule";
import { newSchedule, type ScheduledKind, scheduleJobs } from "./schedule-jobs";

/** The last backups are looked for among this many of the newest. */
const RECENT_BACKUPS = 500;

type Row = Scheduled & { last?: LastBackup | undefined };
type AnyBackup = LastBackup & Partial<Scheduled> & { volume_id?: string; instance_uuid?: string };

async function withLastBackups(kind: ScheduledKind, rows: Row[]): Promise<Row[]> {
  const limit = RECENT_BACKUPS;
  const recent = await (kind === "volume"
    ? listResources<AnyBackup>("backup", { limit }).then((all) => all.filter((it) => it.metadata?.backup_type))
    : listResources<AnyBackup>("image", { limit, backup_type: "scheduled" }));
  return rows.map((row) => ({ ...row, last: recent.find((it) => (it.volume_id ?? it.instance_uuid) === row.id) }));
}

const list = (kind: ScheduledKind, title: string) => (
  <List<Row>
    kind={kind}
    title={title}
    where={policyOf}
    extend={(rows) => withLastBackups(kind, rows)}
    topics={["image"]}
    create={newSchedule(kind)}
    jobs={(row) => scheduleJobs(kind, row)}
    empty={`No ${kind} is backed up automatically.`}
    columns={[
      nameColumn(kind, { sort: kind === "server" ? "display_name" : "name" }),
      { name: "Policy", kind: "text", cell: (it) => <bdi>{policyOf(it)}</bdi> },
      projectColumn(),
      { name: "Last backup", kind: "wide", cell: (it) => lastBackup(it.last) ?? "–" },
      { name: "Next backup", kind: "wide", cell: (it) => <NextBackup of={it} /> },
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
