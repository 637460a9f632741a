// All load balancers.

import { CREATED, nameColumn, projectColumn } from "../../parts/columns";
import { ListPage } from "../../parts/list";
import { balancerJobs, newBalancer, withFloatingIps } from "./jobs";
import { type Balancer, partState } from "./types";

export const Balancers = () => (
  <ListPage<Balancer>
    kind="load balancer"
    search="Filter by name, address or ID"
    topics={["floating IP"]}
    extend={withFloatingIps}
    create={newBalancer}
    jobs={balancerJobs}
    empty="A load balancer spreads the connections to one address over several servers."
    columns={[
      nameColumn("load balancer"),
      { name: "Status", cell: partState },
      { name: "Address", kind: "wide", sort: "vip_address", cell: (it) => it.vip_address },
      { name: "Floating IP", kind: "wide", cell: (it) => it.floating?.floating_ip_address ?? "–" },
      projectColumn(),
      CREATED,
    ]}
  />
);
