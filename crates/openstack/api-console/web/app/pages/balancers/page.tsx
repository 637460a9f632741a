// The page of a load balancer: addresses, statistics, its parts, and the status tree.

import { useQuery } from "../../lib/address";
import { bytes, cli, count, number } from "../../lib/format";
import { balancer as api, get } from "../../lib/http";
import { getResource, titleOf, topicsOf } from "../../lib/kinds";
import { listResources } from "../../lib/lists";
import { useFetch, useGet, usePolling } from "../../lib/load";
import type { RouteProps } from "../../lib/sections";
import { isOperator } from "../../lib/session";
import { Detail } from "../../parts/detail";
import { failure } from "../../parts/fixes";
import { Facts, Problem, Section, When } from "../../parts/page";
import { Ago, Name } from "../../parts/values";
import { Certificates } from "./certificates";
import { balancerJobs, withFloatingIps } from "./jobs";
import { Listeners, type Parts, Pools } from "./listeners";
import { Members } from "./members";
import {
  type Balancer,
  endpointOf,
  type Listener,
  type Member,
  type Monitor,
  type Part,
  type Pool,
  partState,
} from "./types";
import "../../style/tree.css";

const TOPICS = topicsOf("load balancer");
/** The status tree shows this many members of a pool, failing ones first. */
const TREE_MEMBERS = 20;

function Statistics({ id }: { id: string }) {
  const loaded = useGet<{ stats: Record<string, number> }>(api(`loadbalancers/${id}/stats`), TOPICS);
  usePolling(loaded, JSON.stringify(loaded.value) ?? "");
  const rows = [
    ["Open connections", "active_connections", number],
    ["All connections", "total_connections", number],
    ["Received", "bytes_in", bytes],
    ["Sent", "bytes_out", bytes],
    ["Request errors", "request_errors", number],
  ] as const;
  return (
    <Section title="Statistics">
      <When loaded={loaded}>
        {({ stats }) => (
          <Facts facts={Object.fromEntries(rows.map(([name, key, shown]) => [name, shown(stats[key] ?? 0)]))} />
        )}
      </When>
    </Section>
  );
}

async function loadParts({ id, project_id }: Balancer): Promise<Omit<Parts, "balancer">> {
  const query = { loadbalancer_id: id, limit: 1000 };
  const [listeners, pools] = await Promise.all([
    listResources<Listener>("listener", query),
    listResources<Pool>("pool", query),
  ]);
  const ids = pools.flatMap((it) => it.healthmonitor_id ?? []);
  const found = ids.length
    ? await get<{ healthmonitors: Monitor[] }>(api("healthmonitors", { id: ids, project_id }))
    : undefined;
  return { listeners, pools, monitors: found?.healthmonitors ?? [] };
}

function Overview({ balancer }: { balancer: Balancer }) {
  const [{ id, floating }, [query]] = [balancer, useQuery()];
  const loaded = useFetch(id, TOPICS, () => loadParts(balancer));
  return (
    <>
      <div class="halves">
        <Section title="Details">
          <Facts
            facts={{
              "Floating IP": floating?.floating_ip_address,
              Address: [balancer.vip_address, ...balancer.additional_vips.map((it) => it.ip_address)].join(", "),
              Network: <Name kind="network" id={balancer.vip_network_id} />,
              Description: balancer.description,
              Project: isOperator() && <Name kind="project" id={balancer.project_id} />,
              Created: <Ago at={balancer.created_at} />,
              ID: <code>{id}</code>,
            }}
          />
        </Section>
        <Statistics id={id} />
      </div>
      <When loaded={loaded}>
        {(found) => {
          const parts = { ...found, balancer };
          const pool = parts.pools.find((it) => it.id === query.pool) ?? parts.pools[0];
          return (
            balancer.provisioning_status !== "PENDING_DELETE" && (
              <>
                <Listeners parts={parts} />
                <Certificates {...parts} />
                <Pools parts={parts} current={pool} />
                {pool && <Members key={pool.id} parts={parts} pool={pool} />}
              </>
            )
          );
        }}
      </When>
    </>
  );
}

type Node = Part & { listeners?: Node[]; pools?: Node[]; health_monitor?: Node; members?: Member[]; type?: string };

function Branch({ kind, node, name = titleOf(node) }: { kind: string; node: Node; name?: string | undefined }) {
  const { listeners = [], pools = [], health_monitor: monitor, members = [] } = node;
  const failingFirst = members.toSorted(
    (one, other) => +(other.operating_status === "ERROR") - +(one.operating_status === "ERROR"),
  );
  const children = [
    ...listeners.map((it) => <Branch key={it.id} kind="Listener" node={it} />),
    ...pools.map((it) => <Branch key={it.id} kind="Pool" node={it} />),
    ...(monitor ? [<Branch kind="Health monitor" node={monitor} name={monitor.type} />] : []),
    ...failingFirst
      .slice(0, TREE_MEMBERS)
      .map((it) => <Branch key={it.id} kind="Member" node={it} name={endpointOf(it)} />),
  ];
  return (
    <li>
      <small>{kind}</small> <bdi>{name}</bdi> {partState(node)}
      {children.length > 0 && (
        <ul>
          {children}
          {members.length > TREE_MEMBERS && <li>{count(members.length - TREE_MEMBERS, "more member")}</li>}
        </ul>
      )}
    </li>
  );
}

function StatusTree({ id }: { id: string }) {
  const loaded = useGet<{ statuses: { loadbalancer: Node } }>(api(`loadbalancers/${id}/status`), TOPICS);
  return (
    <Section title="Status tree">
      <When loaded={loaded}>
        {({ statuses }) => (
          <ul class="tree">
            <Branch kind="Load balancer" node={statuses.loadbalancer} />
          </ul>
        )}
      </When>
    </Section>
  );
}

export function BalancerPage({ id, part }: RouteProps) {
  const loaded = useFetch(id, [...TOPICS, "floating IP"], async () => {
    const [found] = await withFloatingIps([await getResource<Balancer>("load balancer", id)]);
    return found as Balancer;
  });
  return (
    <Detail
      kind="load balancer"
      id={id}
      part={part}
      loaded={loaded}
      status={partState}
      jobs={balancerJobs}
      tabs={(it) => [
        ["", "Overview", <Overview balancer={it} />],
        ["status", "Status tree", <StatusTree id={id} />, cli("loadbalancer status show", {}, id)],
      ]}
    >
      {({ fault }) => fault && <Problem error={failure(fault.message)} />}
    </Detail>
  );
}
