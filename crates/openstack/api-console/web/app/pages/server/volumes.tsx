// A server's disks and CDs.

import { gib } from "../../lib/format";
import { topicsOf } from "../../lib/kinds";
import { useFetch } from "../../lib/load";
import type { Server, Volume } from "../../lib/openstack";
import { nameColumn, STATUS } from "../../parts/columns";
import { JobButton, type Offers, offeredFor } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { Section } from "../../parts/page";
import { Name } from "../../parts/values";
import { extension, retyping } from "../storage/volume-jobs";
import {
  addDisk,
  attachVolume,
  changeCd,
  detachVolume,
  deviceOf,
  ejectCd,
  isCd,
  listVolumes,
  volumeIds,
} from "./disk-jobs";
import { resize } from "./jobs";

/** Its size is the flavor's. */
function RootDisk({ server }: { server: Server }) {
  const [growth] = offeredFor(server, [{ ...resize(server), label: "Extend by a resize" }]);
  const { image, flavor } = server;
  return (
    <Section title="Root disk" actions={<JobButton job={growth} />}>
      <p>
        From the image <Name kind="image" id={image ? image.id : undefined} />
        {flavor.disk > 0 && `, with the flavor's ${gib(flavor.disk)}`}.
      </p>
    </Section>
  );
}

function listJobs(server: Server, volume: Volume): Offers {
  if (isCd(server, volume)) return [ejectCd(server, volume)];
  const isReady = volume.status === "in-use";
  return [isReady && extension(volume), isReady && retyping(volume), detachVolume(server, volume)];
}

export function Volumes({ server }: { server: Server }) {
  const loaded = useFetch(volumeIds(server).join(), topicsOf("volume"), () => listVolumes(server));
  const device = (volume: Volume) => deviceOf(server, volume);
  return (
    <>
      {server.image && <RootDisk server={server} />}
      <LocalList<Volume>
        title="Volumes"
        noun="volume"
        rows={loaded.value}
        loaded={loaded}
        create={addDisk(server)}
        actions={
          <>
            <JobButton job={changeCd(server)} />
            <JobButton job={attachVolume(server)} />
          </>
        }
        empty="No volume is attached."
        columns={[
          // The volumes that a server was created with have no names.
          { ...nameColumn("volume"), sort: (it) => `${it.name ?? ""} ${device(it)}` },
          STATUS,
          { name: "Type", kind: "wider", cell: (it) => (isCd(server, it) ? "CD" : <bdi>{it.volume_type}</bdi>) },
          { name: "Device", kind: "wide", sort: device, cell: (it) => <code>{device(it)}</code> },
          { name: "Size", kind: "number", sort: "size", cell: (it) => gib(it.size) },
        ]}
        jobs={(volume) => listJobs(server, volume)}
      />
    </>
  );
}
