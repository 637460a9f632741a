// Storage pools: their space, faults, content and configuration.

import { here, useQuery } from "../lib/address";
import { bytes, count, gib, number } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { POOL_TOPICS, type Pools as PoolList, type StoragePool } from "../lib/pools";
import { LocalList } from "../parts/list";
import { Facts, Page, Section } from "../parts/page";
import type { Column } from "../parts/table";
import { Badge, Meter, Name, State } from "../parts/values";
import { StoredVolumes } from "./node/volumes";

const PROTOCOLS: Record<string, string> = { local: "Node disks", ceph: "Ceph RBD", nfs: "NFS" };

const content = (name: string, key: "volume" | "snapshot"): Column<StoragePool> => ({
  name,
  kind: "number wide",
  sort: `${key}s`,
  cell: (it) => (
    <>
      {number(it[`${key}s`])} {it[`${key}s`] > 0 && <small>({gib(it[`${key}_gib`])})</small>}
    </>
  ),
});

export function Pools() {
  const [loaded, [query]] = [useGet<PoolList>(cell("pools"), POOL_TOPICS), useQuery()];
  const { pools, settings = [] } = loaded.value ?? {};
  const chosen = pools?.find((it) => it.id === query.pool) ?? pools?.find((it) => it.is_default);
  return (
    <Page title="Storage pools" command="openstack volume backend pool list --long">
      {pools?.map(
        ({ id, name, faults, fault_count }) =>
          fault_count > 0 && (
            <Section key={id} title={`${count(fault_count, "node")} cannot use ${name}`}>
              <ul class="concerns">
                {faults.map(({ node, reason }) => (
                  <li key={node} class="bad">
                    <Name kind="node" id={node} />: <bdi>{reason}</bdi>
                  </li>
                ))}
              </ul>
            </Section>
          ),
      )}
      <LocalList
        label="Storage pools"
        scope="pools"
        search={false}
        loaded={loaded}
        rows={pools}
        empty=""
        columns={[
          {
            name: "Name",
            kind: "name",
            sort: "name",
            cell: (it) => (
              <>
                <a href={here({ pool: it.id, after: "" })} aria-current={it === chosen}>
                  <bdi>{it.name}</bdi>
                </a>{" "}
                <span class="wide">
                  {it.is_default && <Badge>Default</Badge>} {it.has_root_disks && <Badge>Root disks</Badge>}
                </span>
              </>
            ),
          },
          {
            name: "Status",
            sort: "status",
            cell: ({ status }) => (
              <State
                state={status}
                tone={status === "healthy" ? "good" : /^(full|unav)/.test(status) ? "bad" : "warn"}
              />
            ),
          },
          { name: "Type", kind: "wider", sort: "protocol", cell: (it) => PROTOCOLS[it.protocol] },
          {
            name: "Space",
            sort: (it) => 1 - it.free_bytes / it.total_bytes || 0,
            cell: ({ name, total_bytes: limit, free_bytes }) =>
              limit ? <Meter amount={{ name, limit, used: limit - free_bytes, shown: bytes }} /> : "Not measured",
          },
          content("Volumes", "volume"),
          content("Snapshots", "snapshot"),
          { name: "Nodes", kind: "number wider", sort: "nodes", cell: (it) => number(it.nodes) },
        ]}
      />
      {chosen && <StoredVolumes title={`Volumes in ${chosen.name}`} pool={chosen.id} />}
      <Section title="Configuration">
        {settings.length > 0 && (
          <Facts
            facts={Object.fromEntries(
              settings.map(({ key, scope, value }) => [`${key} (${scope})`, <code>{value}</code>]),
            )}
          />
        )}
        <p>
          Add a shared pool with <code>mainstay config set volume.pools NAME</code> (Ceph) or{" "}
          <code>mainstay config set volume.nfs_pools NAME:DIRECTORY</code> (NFS).
        </p>
      </Section>
    </Page>
  );
}
