// The page of a node.

import { useQuery } from "../lib/address";
import { NODE_TOPICS } from "../lib/cell";
import { capital, cli, number } from "../lib/format";
import { cell, get } from "../lib/http";
import { useFetch } from "../lib/load";
import { rememberNames } from "../lib/names";
import { MAINTENANCE_TOPICS, type MaintenanceAction, type NodeDetails } from "../lib/nodes";
import type { RouteProps } from "../lib/sections";
import { Detail } from "../parts/detail";
import { NodeGraphs } from "../parts/graph";
import { List, LocalList } from "../parts/list";
import { amountsOf, NodeState } from "../parts/nodes";
import { Facts, Section } from "../parts/page";
import { Meters } from "../parts/quota";
import { Ago, Name, State } from "../parts/values";
import { nodeJobs } from "./node/jobs";
import { Maintenance } from "./node/plan";
import { StoredVolumes } from "./node/volumes";
import { jobsOf } from "./server/jobs";
import { serverColumns } from "./servers";

/** Protocol levels, keys, and values that have a better place on these pages. */
const INTERNAL_FACTS = /^(booted|format|orders|wireguard)$|underlay/;

const ago = (at: number) => at > 0 && <Ago at={at} />;
const isDraining = (it: NodeDetails) => it.maintenance.some(({ action }) => action === "drain");

/** Nova encodes 10.0.2 as 10000002. */
const versionOf = (code: number) => (code ? [1e6, 1e3, 1].map((unit) => Math.floor(code / unit) % 1000).join(".") : "");

function Notes({ shown: { node, fence, is_removed, is_drained } }: { shown: NodeDetails }) {
  const notes = [
    is_removed && "This node was removed from the cell.",
    fence && `Fenced by ${fence.by}. The fence ends when the node is powered on and its agent reconnects.`,
    !node.up &&
      !fence &&
      !is_removed &&
      `The agent does not respond${node.evidence && ` (${node.evidence})`}. Its servers may still run. Check the host, or fence it if it is lost.`,
    node.refused && `Its last connection was refused: ${node.refused}.`,
    node.self_check_failure && `It cannot start guests: ${node.self_check_failure}.`,
    node.unknown_guests.length > 0 &&
      `It has guests that the cell has no record of: ${node.unknown_guests.slice(0, 20).join(", ")}.`,
    node.disabled && !is_drained && `Disabled: ${node.disabled}`,
  ];
  return (
    <>
      {notes.map(
        (text) =>
          text && (
            <p key={text} class={`note ${node.up ? "warn" : "bad"}`}>
              <bdi>{text}</bdi>
            </p>
          ),
      )}
    </>
  );
}

function Summary({ shown }: { shown: NodeDetails }) {
  const [{ node }, [{ result }]] = [shown, useQuery()];
  // A drain leaves no mark on a node that was disabled before, and neither does a migration back.
  const requested = result === (node.disabled ? "drain" : "return") && (result as MaintenanceAction);
  const action = shown.maintenance[0]?.action ?? (shown.fence ? "fence" : shown.is_drained ? "drain" : requested);
  return (
    <>
      {action && <Maintenance shown={shown} action={action} />}
      <NodeGraphs name={node.name} />
      <div class="halves">
        <Section title="Allocation">
          <Meters amounts={amountsOf([node])} />
          <Facts
            facts={{
              Servers: <a href={`/nodes/${node.name}/servers`}>{number(node.servers)}</a>,
              Volumes: <a href={`/nodes/${node.name}/volumes`}>{number(shown.volumes)}</a>,
            }}
          />
        </Section>
        <Section title="Details">
          <Facts
            facts={{
              Version: node.release,
              Hypervisor: `${node.hypervisor} ${versionOf(shown.hypervisor_version)}`,
              Zone: node.zone,
              Endpoint: <code>{node.endpoint}</code>,
              "Host booted": ago(shown.booted_us),
              "Agent started": ago(shown.started_us),
              "Last seen": ago(node.since_us),
              Fenced: ago(shown.fence?.at_us ?? 0),
              ID: <code>{shown.id}</code>,
            }}
          />
        </Section>
      </div>
    </>
  );
}

const Hardware = ({ shown: { devices, facts, traits } }: { shown: NodeDetails }) => (
  <>
    <LocalList
      title="PCI devices"
      rows={devices}
      id={(it) => it.address}
      search="Filter by address or class"
      texts={(it) => [it.address, it.class, it.server_name]}
      empty={
        <>
          This node offers no PCI devices. Run <code>mainstay node devices</code> on its host to list the candidates.
        </>
      }
      columns={[
        { name: "Address", sort: "address", cell: (it) => <code>{it.address}</code> },
        { name: "Class", kind: "name", sort: "class", cell: (it) => it.class },
        {
          name: "Used by",
          sort: "server_name",
          cell: (it) => (it.consumer ? <Name kind="server" id={it.consumer} /> : <State state="available" />),
        },
      ]}
    />
    <Section title="Capabilities">
      <Facts
        facts={Object.fromEntries(
          Object.entries(facts)
            .filter(([name]) => !INTERNAL_FACTS.test(name))
            .sort()
            .map(([name, value]) => [capital(name.replace(/[_-]/g, " ")), value]),
        )}
      />
    </Section>
    {traits.length > 0 && (
      <Section title="Traits">
        <p>
          <code>{traits.join(" ")}</code>
        </p>
      </Section>
    )}
  </>
);

export function NodePage({ id, part }: RouteProps) {
  const loaded = useFetch(id, [...MAINTENANCE_TOPICS, ...NODE_TOPICS], async () => {
    const shown = await get<NodeDetails>(cell("node", { node: id }));
    rememberNames(
      "server",
      shown.devices.map((it) => ({ id: it.consumer, name: it.server_name })),
    );
    return { ...shown, name: id };
  });
  return (
    <Detail
      kind="node"
      id={id}
      part={part}
      loaded={loaded}
      command={cli("hypervisor show", {}, id)}
      status={(it) =>
        it.is_removed || it.fence ? (
          <State state={it.is_removed ? "removed" : "fenced"} tone="bad" />
        ) : it.node.up && isDraining(it) ? (
          <State state="draining" />
        ) : (
          <NodeState node={it.node} />
        )
      }
      jobs={(it) => (it.is_removed ? [] : nodeJobs(it.node, isDraining(it)))}
      tabs={(it) => [
        ["", "Overview", <Summary shown={it} />],
        [
          "servers",
          "Servers",
          <List
            kind="server"
            query={{ host: id }}
            columns={serverColumns().filter((column) => column && column.name !== "Node")}
            jobs={jobsOf}
            empty="This node has no servers."
          />,
          cli("server list", { "all-projects": true, host: id }),
        ],
        ["volumes", "Volumes", <StoredVolumes title="Volumes and snapshots" node={id} />],
        ["devices", "Devices", <Hardware shown={it} />],
      ]}
    >
      {(it) => <Notes shown={it} />}
    </Detail>
  );
}
