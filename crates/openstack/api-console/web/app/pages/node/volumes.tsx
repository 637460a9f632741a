// The volumes and snapshots on a node's disk or in a pool.

import { capital, gib } from "../../lib/format";
import { cell, get } from "../../lib/http";
import { linkTo, titleOf } from "../../lib/kinds";
import { pageAfter } from "../../lib/lists";
import { rememberNames } from "../../lib/names";
import type { StoredVolume } from "../../lib/pools";
import { relatedColumn, STATUS } from "../../parts/columns";
import { List } from "../../parts/list";

export function StoredVolumes({ title, ...scope }: { title: string; node?: string; pool?: string }) {
  return (
    <List<StoredVolume>
      title={title}
      scope=""
      search={false}
      query={scope}
      topics={["volume", "attachment of a volume"]}
      load={async ({ after }) => {
        const { volumes } = await get<{ volumes: StoredVolume[] }>(cell("volumes", { ...scope, ...pageAfter(after) }));
        for (const kind of ["server", "project"] as const)
          rememberNames(
            kind,
            volumes.map((it) => ({ id: it[kind], name: it[`${kind}_name`] })),
          );
        return { rows: volumes };
      }}
      empty="No volumes or snapshots are stored here."
      columns={[
        {
          name: "Name",
          kind: "name",
          cell: (it) => (
            <a href={it.kind === "disk" ? undefined : linkTo(it.kind, it.id)}>
              <bdi>{titleOf(it)}</bdi>
            </a>
          ),
        },
        { ...STATUS, sort: undefined },
        { name: "Type", kind: "wide", cell: (it) => (it.kind === "disk" ? "Server disk" : capital(it.kind)) },
        { name: "Size", kind: "number", cell: (it) => gib(it.gib) },
        relatedColumn("Server", "server", (it) => it.server),
        scope.pool === "local" && relatedColumn("Node", "node", (it) => it.node),
        relatedColumn("Project", "project", (it) => it.project),
      ]}
    />
  );
}
