// A project's quota and usage.

import { gib, mib } from "../lib/format";
import { compute, get, network, volume } from "../lib/http";
import { useFetch } from "../lib/load";
import { me } from "../lib/session";
import { type Amount, Meter } from "./values";

type Usages = Record<string, { limit: number; in_use?: number; used?: number; reserved: number } | undefined>;

const SHOWN = {
  instances: ["Servers"],
  cores: ["vCPUs"],
  ram: ["Memory", mib],
  volumes: ["Volumes"],
  gigabytes: ["Storage", gib],
  snapshots: ["Snapshots"],
  backups: ["Backups"],
  backup_gigabytes: ["Backup storage", gib],
  floatingip: ["Floating IPs"],
  network: ["Networks"],
  router: ["Routers"],
  security_group: ["Security groups"],
} satisfies Record<string, [string] | [string, (value: number) => string]>;
const TOPICS = ["server", "volume", "network", "router", "floating IP", "security group", "quota", "network quota"];

export type Quota = Record<keyof typeof SHOWN, Amount>;

export function useQuota() {
  const project = me().project?.id;
  return useFetch(project, TOPICS, async () => {
    const answers = await Promise.all([
      get<{ quota_set: Usages }>(compute(`os-quota-sets/${project}/detail`)).then((it) => it.quota_set),
      get<{ quota_set: Usages }>(volume(`os-quota-sets/${project}`, { usage: true })).then((it) => it.quota_set),
      get<{ quota: Usages }>(network(`quotas/${project}/details`)).then((it) => it.quota),
    ]);
    const uses: Usages = Object.assign({}, ...answers);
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
