// An operator's move of a server's disks into a pool: the plan and the steps of `mainstay storage move`.

import type { Choices } from "../../lib/choices";
import { count, gib, operatorCli } from "../../lib/format";
import { cell, get, pollUntil, post } from "../../lib/http";
import { useFetch } from "../../lib/load";
import type { Server } from "../../lib/openstack";
import type { Pools } from "../../lib/pools";
import { failure } from "../../parts/fixes";
import type { Job } from "../../parts/jobs";
import { When } from "../../parts/page";
import { createProgress } from "../../parts/progress";

/** The disks that are not in the destination. */
interface MovePlan {
  disks: { device: string; gib: number; source: string; state: "planned" | "moving" | "stays"; why: string }[];
  revision: number;
}

/** With `since`, it also moves the next disk. */
const request = (server: Server, to: string, since?: number) =>
  post<MovePlan>(cell("move-disks", { server: server.id, to, since }));

/** The pool of new root disks comes first, and the nodes' disks last. */
const listDestinations: Choices = async () =>
  (await get<Pools>(cell("pools"))).pools
    .toSorted(
      (one, other) =>
        +(one.protocol === "local") - +(other.protocol === "local") || +other.has_root_disks - +one.has_root_disks,
    )
    .map(({ name }) => ({ id: name, name }));

const PlanView = ({ server, to }: { server: Server; to: string }) => (
  <When loaded={useFetch(to, [], () => request(server, to))}>
    {({ disks }) => (
      <ul class="concerns">
        {disks.map((disk) => (
          <li key={disk.device} class={disk.state === "stays" ? "warn" : "good"}>
            <code>{disk.device}</code>, {gib(disk.gib)}:{" "}
            {disk.state === "stays" ? <bdi>stays, because {disk.why}</bdi> : `moves from ${disk.source}`}
          </li>
        ))}
        {!disks.length && <li class="idle">All disks are there already.</li>}
      </ul>
    )}
  </When>
);

export function moveDisks(server: Server): Job {
  const progress = createProgress();
  async function move(to: string): Promise<void> {
    const plan = await request(server, to);
    const staying = await pollUntil(async () => {
      const { disks } = await request(server, to, plan.revision + 1);
      progress.report(`Moving ${count(disks.length, "disk")}…`, 1 - disks.length / plan.disks.length || 0);
      return disks.every((disk) => disk.state === "stays") && disks;
    });
    if (staying.length) throw failure(staying.map((disk) => `${disk.device} stays: ${disk.why}.`).join(" "));
  }
  return {
    label: "Move disks",
    fields: [
      {
        name: "to",
        label: "Destination",
        choices: listDestinations,
        hint: "The server keeps running. Keep this tab open: it starts the move of each disk.",
      },
    ],
    note: ({ to }) => (
      <>
        {to && <PlanView server={server} to={to} />}
        {progress.view}
      </>
    ),
    command: ({ to }) => operatorCli("storage move", { to, server: server.id }),
    run: ({ to = "" }) => progress.track(() => move(to)),
    done: "Disks moved.",
  };
}
