// Images: the list, an image's page, and uploads.

import { bytes, capital, gib, mib } from "../lib/format";
import type { Image, Server } from "../lib/openstack";
import type { RouteProps } from "../lib/sections";
import { isOperator, me } from "../lib/session";
import { isServerBackup } from "../lib/sizing";
import { CREATED, nameColumn, projectColumn } from "../parts/columns";
import { Detail, useResource } from "../parts/detail";
import { JobButton, type Offers } from "../parts/jobs";
import { ListPage } from "../parts/list";
import { Facts, Section } from "../parts/page";
import { deletion, NAME, update } from "../parts/standard-jobs";
import { Name, State } from "../parts/values";
import { ImportFailure, importAgain, importImage } from "./image-import";
import { uploadImage } from "./image-upload";
import { commonFacts } from "./storage/parts";
import { manifestFacts, manifestOf, needsOwner, restoreJobs, rollbackTarget } from "./storage/server-restore";
import { DamageNote, isDamaged, lastVerified, STATUS_OR_DAMAGE, statusOrDamage } from "./storage/verification";
import { newVolume } from "./storage/volume-jobs";

const VISIBILITIES = { private: "Private", shared: "Shared", community: "Community", public: "Public" };

const editing = (it: Image) =>
  update(
    "image",
    it,
    "Edit",
    [
      { ...NAME, initial: it.name ?? "" },
      isOperator() && { name: "visibility", label: "Visibility", choices: VISIBILITIES, initial: it.visibility },
      { name: "locked", label: "Protect from deletion", kind: "checkbox", initial: it.protected ? "1" : "" },
    ],
    ({ name, visibility, locked }) => ({ name, visibility: visibility ?? it.visibility, protected: !!locked }),
    ({ name, visibility = it.visibility, locked }) => ({
      name,
      [visibility]: true,
      [`${locked ? "" : "un"}protected`]: true,
    }),
  );

/** With its `server`, a backup also offers a rollback. */
export function imageJobs(it: Image, server?: Server): Offers {
  const [isActive, isBackup] = [it.status === "active", isServerBackup(it)];
  const isOwn = isOperator() || it.owner === me().project?.id;
  const needed = Math.max(Math.ceil((it.virtual_size ?? it.size ?? 0) / 2 ** 30), it.min_disk, 10);
  const warning = isBackup
    ? "The backup is deleted, with the backups of its volumes."
    : "New servers cannot use the image. Existing ones keep running.";
  return [
    ...(isBackup ? restoreJobs(it, server) : []),
    isActive && it.disk_format === "iso" && { label: "Install", to: `/servers/install?image=${it.id}` },
    isActive && !isBackup && { label: "New server", to: `/servers/new?image=${it.id}` },
    isActive && !isBackup && newVolume(["image", it.id], needed),
    isOwn && it.os_glance_failed_import && importAgain(it),
    isOwn && { ...editing(it), submit: "Save" },
    isOwn && !it.protected && deletion("image", it, warning),
  ];
}

/** The API reports a failed import as `queued`. */
const showStatus = (it: Image) => (it.os_glance_failed_import ? <State state="import failed" /> : statusOrDamage(it));

export const Images = () => (
  <ListPage<Image>
    kind="image"
    create={uploadImage()}
    actions={<JobButton job={importImage()} />}
    jobs={(it) => imageJobs(it)}
    filters={[{ name: "visibility", label: "Visibility", options: VISIBILITIES }]}
    empty="There are no images yet. Import or upload a distribution's cloud image."
    columns={[
      nameColumn("image"),
      { ...STATUS_OR_DAMAGE, cell: showStatus },
      { name: "Visibility", kind: "wide", cell: (it) => capital(it.visibility) },
      { name: "Format", kind: "wider", sort: "disk_format", cell: (it) => it.disk_format },
      projectColumn(),
      { name: "Size", kind: "number", sort: "size", cell: (it) => it.size !== null && bytes(it.size) },
      CREATED,
    ]}
  />
);

function ImageDetails({ it }: { it: Image }) {
  const [isBackup, manifest] = [isServerBackup(it), manifestOf(it)];
  return (
    <>
      {isDamaged(it) && <DamageNote />}
      {it.os_glance_failed_import && <ImportFailure id={it.id} />}
      {isBackup && it.status === "active" && !isDamaged(it) && needsOwner(it) && (
        <p class="note">This backup does not record its server's settings. Restore it as a member of its project.</p>
      )}
      <Section title="Details">
        <Facts
          facts={{
            File: it.size !== null && `${bytes(it.size)}, ${it.disk_format}`,
            "Virtual size": !!it.virtual_size && bytes(it.virtual_size),
            "Minimum disk": it.min_disk > 0 && gib(it.min_disk),
            "Minimum RAM": it.min_ram > 0 && mib(it.min_ram),
            Visibility: `${capital(it.visibility)}${it.protected ? ", protected from deletion" : ""}`,
            Server: it.instance_uuid && <Name kind="server" id={it.instance_uuid} />,
            ...(manifest && manifestFacts(manifest)),
            "Last verified": isBackup && lastVerified(it),
            ...commonFacts(it),
          }}
        />
      </Section>
    </>
  );
}

export function ImagePage({ id }: RouteProps) {
  const loaded = useResource<Image>("image", id);
  const target = loaded.value && rollbackTarget(loaded.value);
  const server = useResource<Server>("server", target, [`server/${target}`]);
  const jobs = (it: Image) => imageJobs(it, server.isStale ? undefined : server.value);
  return (
    <Detail<Image> kind="image" id={id} loaded={loaded} status={showStatus} jobs={jobs}>
      {(it) => <ImageDetails it={it} />}
    </Detail>
  );
}
