// What a project may have, and has.

import { compute, get, network, volume } from "../lib/http";
import { useAnswer } from "../lib/load";
import { me } from "../lib/session";
import { gib, mib } from "../lib/words";
import { type Amount, Meter } from "./values";

type Uses = Record<string, { limit: number; in_use?: number; used?: number; reserved: number } | undefined>;

const SHOWN = {
  instances: ["Servers"],
  cores: ["vCPUs"],
  ram: ["Memory", mib],
  volumes: ["Volumes"],
  gigabytes: ["Storage", gib],
  floatingip: ["Floating IPs"],
  network: ["Networks"],
  router: ["Routers"],
  security_group: ["Security groups"],
} satisfies Record<string, [string] | [string, (value: number) => string]>;
const TOPICS = ["server", "volume", "network", "router", "floating IP", "security group", "quota", "network quota"];

export type Quota = Record<keyof typeof SHOWN, Amount>;

export function useQuota() {
  const project = me().project?.id;
  return useAnswer(project, TOPICS, async () => {
    const answers = await Promise.all([
      get<{ quota_set: Uses }>(compute(`os-quota-sets/${project}/detail`)).then((it) => it.quota_set),
      get<{ quota_set: Uses }>(volume(`os-quota-sets/${project}`, { usage: true })).then((it) => it.quota_set),
      get<{ quota: Uses }>(network(`quotas/${project}/details`)).then((it) => it.quota),
    ]);
    const uses: Uses = Object.assign({}, ...answers);
    const amounts = Object.entries(SHOWN).map(([key, [name, shown]]) => {
      const { limit = -1, in_use = 0, used = 0, reserved = 0 } = uses[key] ?? {};
      return [key, { name, shown, limit, used: in_use + used + reserved }];
    });
    return Object.fromEntries(amounts) as Quota;
  });
}

export const Meters = ({ amounts }: { amounts: Amount[] }) => (
  <div class="meters">
    {amounts.map((amount) => (
      <Meter key={amount.name} amount={amount} isNamed />
    ))}
  </div>
);
