// Restoring a server backup: to a new server, or over the disks of its own server.

import { Fragment } from "preact";
import { cli, dateTime, micros } from "../../lib/format";
import { withQuery } from "../../lib/http";
import { createResource, linkTo, titleOf } from "../../lib/kinds";
import type { Image, Server } from "../../lib/openstack";
import { refusalOf } from "../../lib/server-facts";
import { isOperator, me } from "../../lib/session";
import { fits, flavorsThat } from "../../lib/sizing";
import type { Job, Offers } from "../../parts/jobs";
import { Facts } from "../../parts/page";
import { NAME } from "../../parts/standard-jobs";
import { Name } from "../../parts/values";
import { ALL_DISKS, ROLLBACK_KEY, restoreAllDisks } from "../server/snapshot-jobs";
import { isDamaged } from "./verification";

const RESTORE = "Restore to new server";

interface Nic {
  network_id: string;
  security_groups: string[];
}

/** The server's settings at the time of the backup. */
interface Manifest {
  flavor_id: string;
  key_name: string | null;
  nics: Nic[];
  volumes: number;
}

/** Backups of an earlier release have none, and it is hidden from projects that a backup is only shared with. */
export const manifestOf = (backup: Image): Manifest | undefined =>
  backup.os_glance_server ? JSON.parse(backup.os_glance_server) : undefined;

/** The id of the server that the backup can roll back, unless that was deleted. */
export const rollbackTarget = (backup: Image) => (backup.os_glance_server ? backup.instance_uuid : undefined);

/** Without a manifest, an operator's restore would run in the operator's project, which cannot use the backup. */
export const needsOwner = (backup: Image) =>
  !backup.os_glance_server && isOperator() && backup.owner !== me().project?.id;

const describeNic = ({ network_id, security_groups: groups }: Nic) => (
  <div>
    <Name kind="network" id={network_id} />, with {groups.length ? "security" : "no security"}{" "}
    {groups.length > 1 ? "groups" : "group"}
    {groups.map((id, position) => (
      <Fragment key={id}>
        {position ? ", " : " "}
        <Name kind="security group" id={id} />
      </Fragment>
    ))}
  </div>
);

export const manifestFacts = (manifest: Manifest, flavor?: string) => ({
  Flavor: <Name kind="flavor" id={flavor || manifest.flavor_id} />,
  Networks: manifest.nics.length ? manifest.nics.map(describeNic) : "None",
  "SSH key": <bdi>{manifest.key_name ?? "None"}</bdi>,
  Volumes: manifest.volumes || "None",
});

const takenAt = (backup: Image) => dateTime(micros(backup.created_at));

/** The compute API applies the manifest only to the settings that the request omits. */
const restore = (backup: Image, manifest: Manifest, server?: Server): Job => ({
  label: RESTORE,
  submit: "Restore",
  fields: [
    { ...NAME, initial: `${[...titleOf(server ?? backup)].slice(0, 200).join("")}-restored` },
    { name: "flavor", label: "Flavor", choices: flavorsThat((it) => fits(it, backup)), optional: "As in the backup" },
  ],
  note: ({ flavor }) => (
    <Facts
      facts={{
        "Data from": takenAt(backup),
        Project: isOperator() && <Name kind="project" id={backup.owner} />,
        ...manifestFacts(manifest, flavor),
        "Floating IP": "None",
      }}
    />
  ),
  // Unlike the API, the client requires a flavor.
  command: ({ name, flavor }) =>
    cli("server create", { image: backup.id, flavor: flavor || manifest.flavor_id, "auto-network": true }, name),
  run: ({ name, flavor }) =>
    createResource("server", { name, imageRef: backup.id, networks: "auto", flavorRef: flavor || undefined }),
  done: "Restoring the backup.",
  next: ({ id }: Server) => linkTo("server", id),
});

const rollBack = (backup: Image, manifest: Manifest, server: Server): Job => ({
  label: "Roll back",
  subject: titleOf(server),
  resource: server.id,
  refusal: refusalOf(server, "rebuild, roll back"),
  bulk: false,
  confirm: true,
  warning:
    "The server shuts down, and its boot disk and all volumes in the backup are overwritten. " +
    "All changes to them since the backup are lost, unless the recycle bin retains them.",
  note: (
    <Facts
      facts={{
        Backup: <bdi>{titleOf(backup)}</bdi>,
        "Data from": takenAt(backup),
        Volumes: manifest.volumes || "None",
      }}
    />
  ),
  command: () =>
    cli(
      "server rebuild",
      { image: backup.id, property: `${ROLLBACK_KEY}=${ALL_DISKS}`, "reimage-boot-volume": !server.image },
      server.id,
    ),
  run: () => restoreAllDisks(server, backup.id),
  done: `${server.name} is being rolled back.`,
  next: () => linkTo("server", server.id),
});

/** `server` is the backup's own server, if that exists. */
export function restoreJobs(backup: Image, server?: Server): Offers {
  if (backup.status !== "active" || isDamaged(backup) || needsOwner(backup)) return [];
  const manifest = manifestOf(backup);
  if (!manifest) return [{ label: RESTORE, to: withQuery("/servers/new", { image: backup.id, ssh: "no" }) }];
  return [restore(backup, manifest, server), server && rollBack(backup, manifest, server)];
}
