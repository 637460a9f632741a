// A server's snapshots.

import type { Image, Server } from "../../lib/openstack";
import { CREATED, STATUS } from "../../parts/columns";
import { JobButton } from "../../parts/jobs";
import { List } from "../../parts/list";
import { clone, deleteSnapshot, revert, takeSnapshot } from "./snapshot-jobs";

export const Snapshots = ({ server }: { server: Server }) => (
  <List<Image>
    kind="image"
    title="Snapshots"
    noun="snapshot"
    query={{ mainstay_server_snapshot: "true", instance_uuid: server.id }}
    create={takeSnapshot(server)}
    empty="There are no snapshots yet. Take one before a risky change, and revert to it in the time of a boot."
    jobs={(it) => [it.status === "active" && clone(server, it), deleteSnapshot(server, it)]}
    columns={[
      { name: "Name", kind: "name", sort: "name", cell: (it) => <bdi>{it.name}</bdi> },
      { ...STATUS, kind: "wide" },
      CREATED,
      {
        name: "Revert",
        kind: "tools",
        cell: (it) => <JobButton job={it.status === "active" && revert(server, it)} look="quiet" />,
      },
    ]}
  />
);
