// Reachability, and the network resources that determine it.

import { useQuery } from "../lib/address";
import { Page, Tabs } from "../parts/page";
import { SecurityGroups } from "./networks/groups";
import { FloatingIps, NetworkList, Routers } from "./networks/lists";
import { Reachability, reachCommand } from "./networks/reach";

const PARTS = {
  "": ["Networks", "openstack network list"],
  groups: ["Security groups", "openstack security group rule list"],
  routers: ["Routers", "openstack router list"],
  floating: ["Floating IPs", "openstack floating ip list"],
} as const;

export function Networks() {
  const [query] = useQuery();
  const part = (Object.hasOwn(PARTS, query.show ?? "") ? (query.show ?? "") : "") as keyof typeof PARTS;
  const retained = new URLSearchParams(
    Object.entries(query).filter(([name]) => ["from", "to", "port", "kind"].includes(name)) as string[][],
  );
  const tabs = Object.entries(PARTS).map(([show, [name]]) => [
    name,
    `/networks?${[show && `show=${show}`, `${retained}`].filter(Boolean).join("&")}`,
  ]);
  return (
    <Page title="Networks" command={[reachCommand(query), PARTS[part][1]].filter(Boolean).join("; ")}>
      <Reachability />
      <Tabs label="Resource types" tabs={tabs} current={PARTS[part][0]} />
      {part === "groups" ? (
        <SecurityGroups />
      ) : part === "routers" ? (
        <Routers />
      ) : part === "floating" ? (
        <FloatingIps />
      ) : (
        <NetworkList />
      )}
    </Page>
  );
}
