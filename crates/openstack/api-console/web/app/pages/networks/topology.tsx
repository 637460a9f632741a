// A picture of a project's networks, routers, servers and load balancers.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useQuery } from "../../lib/address";
import * as choices from "../../lib/choices";
import { capital, count, number } from "../../lib/format";
import { linkTo, titleOf, topicsOf } from "../../lib/kinds";
import { useFetch, usePolling } from "../../lib/load";
import { addressesOf, type NamedResource } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import { Fields } from "../../parts/fields";
import { JobButton } from "../../parts/jobs";
import { Empty, Page, Section, When } from "../../parts/page";
import { ServerState, State } from "../../parts/values";
import { isDown, ownProject } from "./common";
import { newNetwork } from "./network-jobs";
import { networkType } from "./networks";
import { CHECK_REACHABILITY } from "./reach";
import { loadTopology, type Segment, type Topology } from "./topology-data";
import { type Box, isNetwork, layOut } from "./topology-layout";
import "../../style/topology.css";

const TOPICS = (["network", "port", "server", "load balancer"] as const).flatMap(topicsOf);
const ICONS = {
  external: "M1 8a7 7 0 1 0 14 0A7 7 0 1 0 1 8h14M8 1q-6 7 0 14q6-7 0-14",
  router: "M2 5h12l-3-3M14 11H2l3 3",
  network: "M1 8h14M8 8V2M4 8v6M12 8v6",
  server: "M2 3h12v10H2zM2 8h12M5 5.5h.1M5 10.5h.1",
  "load balancer": "M1 8h14M5 8l5-5h5M5 8l5 5h5",
};

interface NodeProps {
  kind: Exclude<keyof typeof ICONS, "external">;
  item: NamedResource & { "router:external"?: boolean };
  state?: ComponentChildren;
  children: ComponentChildren;
}

const Node = ({ kind, item, state, children }: NodeProps) => (
  <a class="node" href={linkTo(kind, item.id)} title={`${capital(kind)} ${titleOf(item)}`}>
    <svg viewBox="0 0 16 16" role="img" aria-label={kind}>
      <path d={ICONS[item["router:external"] ? "external" : kind]} />
    </svg>
    <bdi>{titleOf(item)}</bdi>
    <span>{state}</span>
    <small>{children}</small>
  </a>
);

function Members({ network, columns }: { network: Segment; columns: number }) {
  const { balancers, members, hidden, isPartial } = network;
  return (
    <>
      <div class="members" style={{ gridTemplateColumns: `repeat(${columns}, minmax(0, 1fr))` }}>
        {balancers.map((it) => {
          const state = it.provisioning_status === "ACTIVE" ? it.operating_status : it.provisioning_status;
          return (
            <Node key={it.id} kind="load balancer" item={it} state={<State state={state} />}>
              {it.vip_address}
            </Node>
          );
        })}
        {members.map(({ server, address }) => {
          const all = addressesOf(server);
          const own = all.find((it) => it.address === address)?.network;
          const floating = all.find((it) => it.isFloating && it.network === own)?.address;
          return (
            <Node key={server.id} kind="server" item={server} state={<ServerState server={server} />}>
              {address}
              {floating && <b> · {floating}</b>}
            </Node>
          );
        })}
      </div>
      {hidden > 0 && (
        <a class="rest" href={linkTo("network", network.id)}>
          and {isPartial && "at least "}
          {number(hidden)} more
        </a>
      )}
    </>
  );
}

function Item({ box: { item, parents, columns, ...frame } }: { box: Box }) {
  const type = isNetwork(item) ? `${networkType(item)} network` : "Router";
  const label = `${type} ${titleOf(item)}${parents.length ? `, connected to ${parents.map(titleOf).join(", ")}` : ""}`;
  return (
    <foreignObject {...frame}>
      <fieldset class={`box ${type.toLowerCase()}`} aria-label={label}>
        {isNetwork(item) ? (
          <>
            <Node
              kind="network"
              item={item}
              state={
                item["router:external"] ? "External" : `${item.isPartial ? "≥ " : ""}${count(item.servers, "server")}`
              }
            >
              {item.cidrs.join(", ") || (type === "Private network" && "No subnet")}
              {type === "Shared network" && " · shared"}
              {type === "Private network" && !parents.length && " · no router"}
            </Node>
            <Members network={item} columns={columns} />
          </>
        ) : (
          <Node kind="router" item={item} state={<State state={item.status} />}>
            {item.external_gateway_info ? item.external_gateway_info.external_fixed_ips[0]?.ip_address : "No gateway"}
          </Node>
        )}
      </fieldset>
    </foreignObject>
  );
}

function Picture({ topology }: { topology: Topology }) {
  const [frame, [width, setWidth]] = [useRef<HTMLDivElement>(null), useState(0)];
  useLayoutEffect(() => {
    const measure = () => setWidth(frame.current?.clientWidth ?? 0);
    measure();
    addEventListener("resize", measure);
    return () => removeEventListener("resize", measure);
  }, []);
  const { boxes, links, height } = layOut(topology, width || 320);
  return (
    <div ref={frame} class="topology">
      <svg width="100%" height={height} aria-label="Networks, routers and servers">
        <title>Topology</title>
        <path class="links" d={links.join("")} />
        {boxes.map((box) => (
          <Item key={box.item.id} box={box} />
        ))}
      </svg>
    </div>
  );
}

export function TopologyPage() {
  const [query, change] = useQuery();
  const project = (isOperator() && query.project) || ownProject();
  const loaded = useFetch(project, TOPICS, () => loadTopology(project));
  usePolling(loaded, `${loaded.value?.routers.filter(isDown).map((it) => it.id) ?? ""}`);
  const isOwn = project === ownProject();
  return (
    <Page
      title="Topology"
      command="openstack network list; openstack router list; openstack server list"
      actions={
        <>
          <JobButton job={CHECK_REACHABILITY} />
          <JobButton job={isOwn && newNetwork()} look="primary" />
        </>
      }
    >
      <Section>
        {isOperator() && (
          <div class="question">
            <Fields
              fields={[{ name: "project", label: "Project", choices: choices.of("project") }]}
              values={{ project }}
              onChange={change}
            />
          </div>
        )}
        <When loaded={loaded}>
          {(topology) => (
            <>
              {topology.networks.length + topology.routers.length > 0 && <Picture topology={topology} />}
              {topology.networks.every((it) => it["router:external"] && !it.servers) && (
                <Empty>This project uses no networks yet. Create one, and it appears here with its servers.</Empty>
              )}
              {topology.isTruncated && (
                <p class="note">
                  The picture shows a part of the project. See all <a href={`/networks?project=${project}`}>networks</a>{" "}
                  and <a href={`/routers?project=${project}`}>routers</a>.
                </p>
              )}
            </>
          )}
        </When>
      </Section>
    </Page>
  );
}
