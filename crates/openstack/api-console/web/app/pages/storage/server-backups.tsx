// Backups of whole servers. Each is an image, which also names the backups of the server's volumes.

import { get } from "../../lib/http";
import { apiPath, getResource } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import { useFetch } from "../../lib/load";
import { rememberNames } from "../../lib/names";
import type { Action, Image, Server } from "../../lib/openstack";
import { inParallel } from "../../lib/pool";
import { CREATED, nameColumn, projectColumn, relatedColumn } from "../../parts/columns";
import { List, ListPage } from "../../parts/list";
import { Message } from "../../parts/message";
import { Problem } from "../../parts/page";
import { Ago } from "../../parts/values";
import { imageJobs } from "../images";
import { fetchFiles, newBackup } from "../server/backup-jobs";
import { BackupTabs } from "./copies";
import { Schedule } from "./schedule";
import { rollbackTarget } from "./server-restore";
import { isDamaged, LAST_VERIFIED, STATUS_OR_DAMAGE } from "./verification";

/** A symbol, because an image may have a property of any name. */
const SERVER = Symbol();
type Row = Image & { [SERVER]?: Server | undefined };

/** Adds the servers that still exist. The compute API has no filter for several ids. */
async function withServers(rows: Row[]): Promise<Row[]> {
  const servers = new Map<string | undefined, Server>();
  const ids = new Set(rows.flatMap((it) => rollbackTarget(it) ?? []));
  await inParallel([...ids], async (id) => {
    // A failed lookup must not hide the backups.
    const server = await getResource<Server>("server", id).catch(() => undefined);
    if (server) servers.set(id, server);
  });
  rememberNames("server", [...servers.values()]);
  return rows.map((it) => ({ ...it, [SERVER]: servers.get(it.instance_uuid) }));
}

const listOf = (server?: Server) => ({
  kind: "image" as const,
  noun: "backup",
  query: { image_type: "backup", instance_uuid: server?.id },
  empty: "There are no backups yet. A server backup has all of its disks at one moment.",
  create: newBackup(server),
  jobs(it: Row) {
    const own = server ?? it[SERVER];
    return [own && it.status === "active" && !isDamaged(it) && fetchFiles(own, it), ...imageJobs(it, own)];
  },
  columns: [
    nameColumn("image"),
    STATUS_OR_DAMAGE,
    !server && relatedColumn<Image>("Server", "server", (it) => it.instance_uuid),
    { name: "Type", kind: "wide" as const, cell: (it: Image) => <bdi>{it.backup_type}</bdi> },
    LAST_VERIFIED,
    !server && projectColumn(),
    CREATED,
  ],
});

export const AllServerBackups = () => (
  <ListPage<Row>
    {...listOf()}
    extend={withServers}
    label="Backups"
    command="openstack image list --property image_type=backup"
  >
    <BackupTabs current="Server backups" />
  </ListPage>
);

/** The server's latest backup request, if it has failed or was skipped. */
async function lastFailure(server: string): Promise<Action | undefined> {
  const path = `${apiPath("server", server)}/os-instance-actions`;
  const { instanceActions } = await get<{ instanceActions: Action[] }>(`${path}?limit=50`);
  const last = instanceActions.find((it) => it.action === "createBackup");
  return last?.message
    ? (await get<{ instanceAction: Action }>(`${path}/${last.request_id}`)).instanceAction
    : undefined;
}

/** A tab of the server's page. */
export function ServerBackups({ server }: { server: Server }) {
  const { id } = server;
  const loaded = useFetch(id, ["image", "backup schedule", `server/${id}`], () =>
    Promise.all([
      listResources<Image>("image", { instance_uuid: id, backup_type: "scheduled", limit: 1 }),
      lastFailure(id),
    ]),
  );
  const [backups, failed] = loaded.value ?? [];
  return (
    <>
      <Schedule kind="server" of={server} last={backups?.[0]}>
        <Problem error={loaded.error} />
        {failed && (
          <p class="note bad">
            A backup failed <Ago at={failed.start_time} />:{" "}
            <Message text={failed.events?.find((it) => it.details)?.details ?? failed.message ?? ""} />
          </p>
        )}
      </Schedule>
      <List<Image> {...listOf(server)} title="Backups" />
    </>
  );
}
