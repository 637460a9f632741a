// The disks of the replicated pool.

import { bytes, capital } from "../lib/format";
import { cell } from "../lib/http";
import { useGet, usePolling } from "../lib/load";
import { useChecklist } from "../lib/setup";
import { HostTaskProgress } from "../parts/host-tasks";
import { JobButton } from "../parts/jobs";
import { LocalList } from "../parts/list";
import { Message } from "../parts/message";
import { Empty, Page, Section, When } from "../parts/page";
import { Meter, Name, State } from "../parts/values";
import { ADD_DISKS, replaceDisk, SET_UP_STORAGE } from "./host-jobs";

interface PoolDisk {
  osd: number;
  host: string;
  /** Its model and serial number. */
  disk: string;
  bytes: number;
  used_bytes: number;
  state: "up" | "leaving" | "down";
}

interface PoolStatus {
  disks: PoolDisk[];
  usable_bytes: number;
  redundancy: string;
  problems: string[];
}

const nameOf = (disk: PoolDisk) => `osd.${disk.osd}`;

function PoolDisks() {
  // Each request starts Ceph's client, so only a problem, the end of a command or a change of the hosts repeats it.
  const loaded = useGet<PoolStatus>(cell("disks"), ["liveness"]);
  const status = loaded.value;
  usePolling(loaded, status?.problems.join() ?? "");
  return (
    <>
      <HostTaskProgress commands={["storage"]} onEnd={loaded.reload} />
      <LocalList<PoolDisk>
        label="Disks"
        noun="disk"
        loaded={loaded}
        rows={status?.disks}
        id={nameOf}
        name={nameOf}
        search={false}
        empty="The pool has no disks."
        jobs={(it) => [replaceDisk(nameOf(it))]}
        columns={[
          { name: "Name", sort: "osd", cell: nameOf },
          {
            name: "Status",
            sort: "state",
            cell: (it) => <State state={it.state} tone={it.state === "down" ? "bad" : undefined} />,
          },
          { name: "Host", sort: "host", cell: (it) => <Name kind="node" id={it.host} /> },
          { name: "Model and serial number", kind: "name", sort: "disk", cell: (it) => <bdi>{it.disk}</bdi> },
          {
            name: "Space",
            kind: "wide",
            cell: (it) => <Meter amount={{ name: nameOf(it), used: it.used_bytes, limit: it.bytes, shown: bytes }} />,
          },
        ]}
      >
        {status && (
          <ul class="concerns">
            {!status.problems.length && <li class="good">{capital(status.redundancy)}.</li>}
            {status.problems.map((text) => (
              <li key={text} class="bad">
                <Message text={capital(text)} />
              </li>
            ))}
            <li class="idle">The usable capacity is {bytes(status.usable_bytes)}, with three replicas.</li>
          </ul>
        )}
      </LocalList>
    </>
  );
}

export function Disks() {
  const checklist = useChecklist();
  const hasPool = checklist.value?.has_managed_pool;
  return (
    <Page
      title="Disks"
      command="mainstay storage status"
      actions={checklist.value && <JobButton job={hasPool ? ADD_DISKS : SET_UP_STORAGE} look="primary" />}
    >
      <When loaded={checklist}>
        {() =>
          hasPool ? (
            <PoolDisks />
          ) : (
            <>
              <HostTaskProgress commands={["storage"]} />
              <Section>
                <Empty>The cell has no replicated pool. It needs three control hosts, each with an empty disk.</Empty>
              </Section>
            </>
          )
        }
      </When>
    </Page>
  );
}
