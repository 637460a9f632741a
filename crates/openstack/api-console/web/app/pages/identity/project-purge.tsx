// The purge of a project: the plan and the requests of `mainstay project purge`.

import { formatRetention } from "../../lib/bin";
import { capital, count, number, operatorCli } from "../../lib/format";
import { cell, get, post } from "../../lib/http";
import { titleOf } from "../../lib/kinds";
import { Shared, useShared } from "../../lib/shared";
import type { Job } from "../../parts/jobs";
import { notify } from "../../parts/notices";
import { createProgress } from "../../parts/progress";
import { Group } from "../../parts/undo";

/** The resources in one request, which is also one step of the progress. */
const BATCH_MAX = 50;

interface Resource {
  kind: string;
  id: string;
  name: string;
  has_undo: boolean;
  error: string;
}

interface Inventory {
  retention_seconds: number;
  /** In the order of a purge. */
  resources: Resource[];
}

/** One line for each kind, since a project may have thousands. */
const summarize = (resources: Resource[]) =>
  [...Map.groupBy(resources, (it) => it.kind)].map(([kind, all]) => (
    <span key={kind}>
      {capital(kind)}: {number(all.length)}{" "}
      <small>
        {all.slice(0, 3).map((it) => (
          <bdi key={it.id}>{titleOf(it)} </bdi>
        ))}
        {all.length > 3 && "…"}
      </small>
    </span>
  ));

function PlanView({ shared }: { shared: Shared<Inventory | undefined> }) {
  const { resources = [], retention_seconds: retention = 0 } = useShared(shared) ?? {};
  return (
    <div class="stack">
      <p>
        {retention
          ? `You can restore them for up to ${formatRetention(retention)}.`
          : "The project retains no deletions, so this cannot be undone."}
      </p>
      <Group title="Kinds that are deleted" tone="bad" lines={summarize(resources.filter((it) => it.has_undo))} />
      <Group
        title="Kinds that stay, since they have no undo"
        tone="idle"
        lines={summarize(resources.filter((it) => !it.has_undo))}
      />
    </div>
  );
}

const showRemaining = (remaining: Resource[]) => (
  <Group
    title="Not deleted"
    tone="bad"
    lines={remaining.map((it) => (
      <span key={it.id}>
        {capital(it.kind)} <bdi>{titleOf(it)}</bdi>: <bdi>{it.error}</bdi>
      </span>
    ))}
  />
);

export function purgeProject(project: string): Job {
  const inventory = new Shared<Inventory | undefined>(undefined);
  const progress = createProgress();
  /** Repeats while that deletes more, since resources of one kind can use each other. Returns the rest. */
  async function deleteAll(pending: Resource[], total: number): Promise<Resource[]> {
    const remaining: Resource[] = [];
    for (let start = 0; start < pending.length; start += BATCH_MAX) {
      const deleted = total - pending.length + start - remaining.length;
      progress.report(`Deleted ${number(deleted)} of ${number(total)}. Keep this tab open.`, deleted / total);
      const request = { project_id: project, resource_ids: pending.slice(start, start + BATCH_MAX).map((it) => it.id) };
      remaining.push(...(await post<{ remaining: Resource[] }>(cell("project/purge"), request)).remaining);
    }
    return remaining.length < pending.length ? deleteAll(remaining, total) : remaining;
  }
  return {
    label: "Purge",
    warning: "All resources of the project are deleted, and its servers stop. The project and its members stay.",
    confirm: true,
    bulk: false,
    async defaults() {
      inventory.value = await get<Inventory>(cell("project", { project }));
      return {};
    },
    introduction: () => <PlanView shared={inventory} />,
    note: progress.view,
    command: () => operatorCli("project purge", {}, project),
    async run() {
      const planned = inventory.value?.resources.filter((it) => it.has_undo) ?? [];
      const remaining = await progress.track(() => deleteAll(planned, planned.length));
      return remaining.length ? showRemaining(remaining) : notify(`Deleted ${count(planned.length, "resource")}.`);
    },
    done: "",
  };
}
