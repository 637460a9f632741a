// The list of nodes.

import { useNodeLoads } from "../parts/graph";
import { HostTaskProgress } from "../parts/host-tasks";
import { JobButton } from "../parts/jobs";
import { LocalList } from "../parts/list";
import { NO_NODES, nodeColumns, nodeStatus, useNodes } from "../parts/nodes";
import { Page } from "../parts/page";
import { stateWord } from "../parts/values";
import { REBOOT_ALL } from "./host-jobs";
import { nodeJobs } from "./node/jobs";

export function Nodes() {
  const [loaded, loads] = [useNodes(), useNodeLoads()];
  const rows = loaded.value?.nodes.map((node) => ({ ...node, state: nodeStatus(node) }));
  const states = ["up", "disabled", "drained", ...(rows ?? []).map((it) => it.state)];
  return (
    <Page title="Nodes" command="mainstay node list" actions={<JobButton job={REBOOT_ALL} />}>
      <HostTaskProgress commands={["host reboot"]} />
      <LocalList
        label="Nodes"
        noun="node"
        loaded={loaded}
        rows={rows}
        search="Filter by name, zone or version"
        texts={(it) => [it.name, it.zone, it.release]}
        filters={[
          { name: "state", label: "Status", options: Object.fromEntries(states.map((it) => [it, stateWord(it)])) },
        ]}
        columns={nodeColumns(loads, [
          { name: "Zone", kind: "wider", sort: "zone", cell: (it) => <bdi>{it.zone}</bdi> },
          {
            name: "Version",
            kind: "wider",
            sort: "release",
            cell: (it) => <span title={it.release}>{it.release.split(/[ +]/)[0]}</span>,
          },
        ])}
        jobs={nodeJobs}
        empty={NO_NODES}
      />
    </Page>
  );
}
