// Snapshots and backups of volumes: their actions, lists and pages.

import { type Choices, of } from "../../lib/choices";
import { cli, gib } from "../../lib/format";
import { asApiError, post } from "../../lib/http";
import { apiPath, linkTo } from "../../lib/kinds";
import type { Volume } from "../../lib/openstack";
import type { RouteProps } from "../../lib/sections";
import { CREATED, nameColumn, projectColumn, relatedColumn } from "../../parts/columns";
import { Detail } from "../../parts/detail";
import { failure } from "../../parts/fixes";
import type { Offers } from "../../parts/jobs";
import { List, ListPage } from "../../parts/list";
import { Message } from "../../parts/message";
import { Facts, Section, Tabs } from "../../parts/page";
import { deletion, renaming } from "../../parts/standard-jobs";
import { Name } from "../../parts/values";
import { commonFacts, SIZE } from "./parts";
import type { Copy } from "./types";
import { DamageNote, isDamaged, LAST_VERIFIED, lastVerified, STATUS_OR_DAMAGE, statusOrDamage } from "./verification";
import { inProjectOf, newCopy, newVolume } from "./volume-jobs";

type CopyKind = "snapshot" | "backup";

const EMPTY = {
  snapshot: "There are no snapshots yet. A snapshot lets you revert a volume, or copy it.",
  backup: "There are no backups yet. A backup outlives its volume and the volume's host.",
};

/** The volumes that a backup can overwrite. Only its own is preselected. */
const targetsOf =
  (backup: Copy): Choices =>
  async (search, values) => {
    const query = { status: "available", ...inProjectOf(backup) };
    const all = await of<Volume>("volume", query, { where: (it) => it.size >= backup.size })(search, values);
    const own = all.find(({ id }) => id === backup.volume_id);
    return all.length ? [own ?? { id: "", name: "Choose a volume" }, ...all.filter((it) => it !== own)] : all;
  };

function copyJobs(kind: CopyKind, row: Copy): Offers {
  const { id, volume_id: volume, size } = row;
  const restores: Offers =
    kind === "snapshot"
      ? [
          newVolume([kind, id], size),
          {
            label: "Revert volume",
            bulk: false,
            warning: "All changes to the volume since this snapshot will be lost. Its server must be stopped.",
            command: () => cli("--os-volume-api-version 3.40 volume revert", {}, id),
            run: () =>
              post(`${apiPath("volume", volume)}/action`, { revert: { snapshot_id: id } }).catch((error) => {
                const fix = /Currently in-use\. (.+)/.exec(asApiError(error).message)?.[1];
                throw fix ? failure(`Volume ${volume} is attached. ${fix}`) : error;
              }),
            done: "Reverting the volume.",
            fixes: () => [{ label: "Show volume", to: `/volumes/${volume}` }],
          },
        ]
      : [
          { ...newVolume([kind, id], size), label: "Restore to new volume", submit: "Restore" },
          {
            label: "Restore to existing volume",
            submit: "Overwrite volume",
            warning: "All data on the chosen volume will be replaced.",
            fields: [
              {
                name: "volume",
                label: "Volume",
                choices: targetsOf(row),
                hint: `It must be detached, and have at least ${gib(size)}.`,
              },
            ],
            command: (it) => cli("volume backup restore", { force: true }, id, it.volume),
            run: (it) => post(`${apiPath(kind, id)}/restore`, { restore: { volume_id: it.volume } }),
            done: "Restoring the backup.",
            next: ({ restore }: { restore: Copy }) => linkTo("volume", restore.volume_id),
          },
        ];
  return [
    ...(row.status === "available" && !isDamaged(row) ? restores : []),
    renaming(kind, row),
    deletion(kind, row, `The ${kind} is deleted. Volumes that were created from it remain.`),
  ];
}

const backupType = (it: Copy) =>
  `${it.is_incremental ? "Incremental" : "Full"}${it.metadata.backup_type === "scheduled" ? ", scheduled" : ""}`;

const listOf = (kind: CopyKind, volume?: Volume) => ({
  kind,
  empty: EMPTY[kind],
  create: newCopy(kind, volume),
  jobs: (row: Copy) => copyJobs(kind, row),
  columns: [
    nameColumn(kind),
    STATUS_OR_DAMAGE,
    !volume && relatedColumn<Copy>("Volume", "volume", (it) => it.volume_id),
    kind === "backup" && { name: "Type", kind: "wider" as const, cell: backupType },
    kind === "backup" && LAST_VERIFIED,
    !volume && projectColumn(),
    SIZE,
    CREATED,
  ],
});

/** Those of one volume, as a section. */
export const CopiesOf = ({ kind, volume, title }: { kind: CopyKind; volume: Volume; title: string }) => (
  <List<Copy> {...listOf(kind, volume)} title={title} query={{ volume_id: volume.id }} />
);

export const BackupTabs = ({ current }: { current: string }) => (
  <Tabs
    label="Tabs"
    current={current}
    tabs={[
      ["Volume backups", "/backups"],
      ["Server backups", "/backups/servers"],
      ["Schedules", "/backups/schedules"],
    ]}
  />
);

export const Snapshots = () => <ListPage<Copy> {...listOf("snapshot")} />;

export const Backups = () => (
  <ListPage<Copy> {...listOf("backup")}>
    <BackupTabs current="Volume backups" />
  </ListPage>
);

export const copyPage =
  (kind: CopyKind) =>
  ({ id }: RouteProps) => (
    <Detail<Copy> kind={kind} id={id} status={statusOrDamage} jobs={(row) => copyJobs(kind, row)}>
      {(it) => (
        <>
          {isDamaged(it) && <DamageNote />}
          {it.fail_reason && !isDamaged(it) && (
            <p class="note bad">
              <Message text={it.fail_reason} />
            </p>
          )}
          <Section title="Details">
            <Facts
              facts={{
                Volume: <Name kind="volume" id={it.volume_id} />,
                Size: gib(it.size),
                Type: kind === "backup" && backupType(it),
                "Last verified": kind === "backup" && lastVerified(it),
                ...commonFacts(it),
              }}
            />
          </Section>
        </>
      )}
    </Detail>
  );
