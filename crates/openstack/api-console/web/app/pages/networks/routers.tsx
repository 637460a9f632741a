// Routers, and one router with its interfaces and static routes.

import { usePolling } from "../../lib/load";
import type { Network, Port, Route, Router } from "../../lib/openstack";
import type { RouteProps } from "../../lib/sections";
import { isOperator } from "../../lib/session";
import { CREATED, nameColumn, projectColumn, relatedColumn, STATUS } from "../../parts/columns";
import { Detail, useResource } from "../../parts/detail";
import { List, ListPage, LocalList } from "../../parts/list";
import { Facts, Section } from "../../parts/page";
import { Ago, Name } from "../../parts/values";
import { Addresses, INTERFACE, isDown, lacksPhysicalNetwork, PORT_COLUMNS } from "./common";
import { addInterface, addRoute, disconnection, newRouter, removeRoute, routerJobs } from "./router-jobs";

const Gateway = ({ router: { external_gateway_info: it } }: { router: Router }) =>
  it ? <Name kind="network" id={it.network_id} /> : <small>None</small>;

const addressesOf = (router: Router) =>
  router.external_gateway_info?.external_fixed_ips.map((it) => it.ip_address) ?? [];

export const Routers = () => (
  <ListPage<Router>
    kind="router"
    isPending={isDown}
    create={newRouter()}
    empty="No routers yet. A router connects subnets to each other and to an external network."
    jobs={(it) => [addInterface(it), ...routerJobs(it)]}
    columns={[
      nameColumn("router"),
      { ...STATUS, sort: undefined },
      { name: "Gateway", cell: (it) => <Gateway router={it} /> },
      { name: "External address", kind: "wide", cell: (it) => <Addresses of={addressesOf(it)} /> },
      projectColumn(),
      CREATED,
    ]}
  />
);

function DownReason({ router }: { router: Router }) {
  const { value: gateway } = useResource<Network>("network", router.external_gateway_info?.network_id);
  return gateway && lacksPhysicalNetwork(gateway) ? (
    <p class="note warn">
      The gateway's network <Gateway router={router} /> has no physical network, so this router has no external
      connectivity. Set a gateway on a network that has one.
    </p>
  ) : (
    <p class="note warn">
      No node has confirmed this router yet. If that persists, an operator must check the nodes and their external
      connectivity.
    </p>
  );
}

export function RouterPage({ id }: RouteProps) {
  const loaded = useResource<Router>("router", id);
  usePolling(loaded, loaded.value && isDown(loaded.value) ? id : "");
  return (
    <Detail<Router> kind="router" id={id} loaded={loaded} jobs={routerJobs}>
      {(router) => (
        <>
          {isDown(router) && <DownReason router={router} />}
          <Section title="Details">
            <Facts
              facts={{
                Gateway: <Gateway router={router} />,
                "External address": router.external_gateway_info && <Addresses of={addressesOf(router)} />,
                SNAT: router.external_gateway_info && (router.external_gateway_info.enable_snat ? "On" : "Off"),
                "Floating IPs": router.external_gateway_info && <a href={`/floating-ips?router=${id}`}>Show</a>,
                Project: isOperator() && <Name kind="project" id={router.project_id} />,
                Created: <Ago at={router.created_at} />,
                ID: <code>{id}</code>,
              }}
            />
          </Section>
          <List<Port>
            kind="port"
            title="Interfaces"
            noun="interface"
            query={{ device_id: id, device_owner: INTERFACE }}
            create={addInterface(router)}
            empty="No interfaces yet. Add one for each subnet that this router connects."
            jobs={(it) => [{ ...disconnection("Remove", [it]), removes: true }]}
            columns={[
              { ...relatedColumn<Port>("Network", "network", (it) => it.network_id), kind: "name" },
              relatedColumn("Subnet", "subnet", (it) => it.fixed_ips[0]?.subnet_id),
              ...PORT_COLUMNS.slice(1),
            ]}
          />
          <LocalList<Route>
            title="Static routes"
            noun="route"
            rows={router.routes}
            id={(it) => `${it.destination} ${it.nexthop}`}
            name={(it) => it.destination}
            create={addRoute(router)}
            empty="No static routes."
            jobs={(it) => [removeRoute(router, it)]}
            columns={[
              { name: "Destination", kind: "name", sort: "destination", cell: (it) => <code>{it.destination}</code> },
              { name: "Next hop", sort: "nexthop", cell: (it) => <code>{it.nexthop}</code> },
            ]}
          />
        </>
      )}
    </Detail>
  );
}
