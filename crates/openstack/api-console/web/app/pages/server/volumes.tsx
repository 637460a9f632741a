// A server's volumes.

import { cli, gib } from "../../lib/format";
import { ignoreNotFound, remove } from "../../lib/http";
import { apiPath, getResource, topicsOf } from "../../lib/kinds";
import { useFetch } from "../../lib/load";
import type { Server, Volume } from "../../lib/openstack";
import { nameColumn, STATUS } from "../../parts/columns";
import { LocalList } from "../../parts/list";
import { attachVolume } from "./jobs";

export const volumeIds = (server: Server) =>
  (server as Server & Record<string, { id: string }[]>)["os-extended-volumes:volumes_attached"]?.map((it) => it.id) ??
  [];

export function Volumes({ server }: { server: Server }) {
  const ids = volumeIds(server);
  // The volume API cannot filter by server, and a server has few device slots.
  const loaded = useFetch(ids.join(), topicsOf("volume"), () =>
    Promise.all(ids.map((id) => getResource<Volume>("volume", id).catch(ignoreNotFound))),
  );
  const device = (volume: Volume) => volume.attachments.find((it) => it.server_id === server.id)?.device;
  return (
    <LocalList<Volume>
      title="Volumes"
      noun="volume"
      rows={loaded.value?.filter((it) => it !== undefined)}
      loaded={loaded}
      create={attachVolume(server)}
      actions={<a href="/volumes">All volumes</a>}
      empty="No volume is attached."
      columns={[
        nameColumn("volume"),
        STATUS,
        { name: "Device", kind: "wide", sort: device, cell: (it) => <code>{device(it)}</code> },
        { name: "Size", kind: "number", sort: "size", cell: (it) => gib(it.size) },
      ]}
      jobs={({ id }) => [
        {
          label: "Detach",
          warning: "Unmount the volume in the server first, or data may be lost.",
          command: () => cli("server remove volume", {}, server.id, id),
          run: () => remove(`${apiPath("server", server.id)}/os-volume_attachments/${id}`),
          done: "The volume is being detached.",
        },
      ]}
    />
  );
}
