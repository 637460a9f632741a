// The server group of a new server, which keeps its members on different hosts, or on one.

import type { Step } from "../../lib/connectivity";
import { compute, get, post } from "../../lib/http";
import type { NamedResource } from "../../lib/openstack";

/** The labels of the choices that create a group, by its policy. Any other choice is the id of a group. */
export const NEW_GROUPS = new Map([
  ["anti-affinity", "Anti-affinity: different hosts"],
  ["soft-anti-affinity", "Soft anti-affinity: different hosts if possible"],
  ["affinity", "Affinity: the same host"],
]);

export async function listServerGroups() {
  return (await get<{ server_groups: (NamedResource & { policy: string })[] }>(compute("os-server-groups")))
    .server_groups;
}

/** The id of the chosen group. A new one has the name of its first servers. */
export async function ensureServerGroup(choice: string, name: string, step: Step): Promise<string> {
  if (!NEW_GROUPS.has(choice)) return choice;
  const found = (await listServerGroups()).find((it) => it.name === name && it.policy === choice);
  return step("Group of servers", found?.id, async () => {
    const created = await post<{ server_group: NamedResource }>(compute("os-server-groups"), {
      server_group: { name, policy: choice },
    });
    return created.server_group.id;
  });
}
