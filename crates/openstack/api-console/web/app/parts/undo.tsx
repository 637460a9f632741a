// Restores from the recycle bin: the dialog with the plan, and the offer to undo a deletion.

import type { VNode } from "preact";
import {
  formatRetention,
  loadPlan,
  loadRetention,
  type Plan,
  type PlanItem,
  type Run,
  runUndo,
  type Selection,
  waitUntilDeleted,
} from "../lib/bin";
import { capital, count, number, operatorCli } from "../lib/format";
import { asApiError } from "../lib/http";
import { titleOf } from "../lib/kinds";
import { useFetch } from "../lib/load";
import { me } from "../lib/session";
import { Shared, useShared } from "../lib/shared";
import { failure } from "./fixes";
import { begin, type Job } from "./jobs";
import { Message } from "./message";
import { notify } from "./notices";
import { createProgress } from "./progress";
import type { Tone } from "./values";

const OFFERED_MS = 20_000;

export function Group({ title, tone, lines }: { title: string; tone: Tone; lines: VNode[] }) {
  if (!lines.length) return null;
  return (
    <div class="plan">
      <h3>
        {title} ({number(lines.length)})
      </h3>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard has to scroll it */}
      <ul class="concerns batch" tabIndex={0} aria-label={title}>
        {lines.map((line) => (
          <li key={line.key} class={tone}>
            {line}
          </li>
        ))}
      </ul>
    </div>
  );
}

/** The direction controls of a name would also reverse the ports and addresses that follow it. */
const showText = (text: string, at: number) => (
  <bdi key={at}>
    <Message text={capital(text.replace(/\p{Bidi_Control}/gu, ""))} />
  </bdi>
);

const showItem = (item: PlanItem, at: number) => (
  <div key={at}>
    {capital(item.kind)}{" "}
    <strong title={item.id}>
      <bdi>{titleOf(item)}</bdi>
    </strong>
    {[item.reason, item.alternative ? `Alternative: ${item.alternative}` : "", ...(item.notes ?? [])]
      .filter(Boolean)
      .map((text, line) => (
        <small key={text} class="line">
          {showText(text, line)}
        </small>
      ))}
  </div>
);

function PlanView({ shared, adapt }: { shared: Shared<Plan | undefined>; adapt: () => void }) {
  const plan = useShared(shared);
  if (!plan) return null;
  const select = (status: PlanItem["status"]) => plan.items.filter((it) => it.status === status).map(showItem);
  const restored = select("restore");
  return (
    <div class="stack">
      <p>
        {restored.length
          ? "Resources return with their IDs, addresses and data. Nothing that exists now is replaced or removed."
          : "Nothing can be restored."}
      </p>
      <Group title="Cannot be restored" tone="bad" lines={select("conflict")} />
      {plan.items.some((it) => it.alternative) && (
        <div class="actions start">
          <button type="button" onClick={adapt}>
            Plan with the alternatives
          </button>
        </div>
      )}
      <Group title="Will be restored" tone="good" lines={restored} />
      <Group title="Firewall rules that return" tone="warn" lines={plan.firewall_rules.map(showText)} />
      <Group title="Public addresses that return" tone="warn" lines={plan.public_addresses.map(showText)} />
      <Group title="Shared again" tone="warn" lines={plan.sharing.map(showText)} />
      <Group title="Skipped" tone="idle" lines={select("skipped")} />
    </div>
  );
}

const showProblems = ({ restored, problems }: Run) => (
  <>
    <p>Restored {count(restored, "item")}. When the causes below are fixed, restore the rest from Recently deleted.</p>
    <Group title="Not restored" tone="bad" lines={problems.map(showItem)} />
  </>
);

/** Shows the plan for `selection`, and runs exactly that. `pending`: the API paths of deletions that may not have ended. */
export function restoreJob(requested: Selection, pending: string[] = []): Job {
  let selection = requested;
  const plan = new Shared<Plan | undefined>(undefined);
  const progress = createProgress();
  const report = ({ restored, total }: Run) =>
    progress.report(`Restored ${number(restored)} of ${number(total)}`, restored / total || 0);
  const { project = me().project?.id, since, resources } = selection;
  async function adapt(): Promise<void> {
    const adapted = { ...requested, adapt: true };
    plan.value = await loadPlan(adapted);
    selection = adapted;
  }
  async function planAgain(error: unknown): Promise<never> {
    if (asApiError(error).status !== 409) throw error;
    const confirmed = plan.value?.digest;
    plan.value = await loadPlan(selection);
    throw plan.value.digest === confirmed ? error : failure("The plan has changed. Review it, and restore again.");
  }
  return {
    label: "Restore",
    async defaults() {
      await waitUntilDeleted(pending);
      selection = requested;
      plan.value = await loadPlan(selection);
      return {};
    },
    note: (
      <>
        <PlanView shared={plan} adapt={() => void adapt().catch((error) => notify(asApiError(error).message, true))} />
        {progress.view}
      </>
    ),
    command: () => operatorCli("undo", { project, since, resource: resources, adapt: selection.adapt }),
    async run() {
      const run = await progress.track(() => runUndo(selection, plan.value, report)).catch(planAgain);
      // A run reports only the items that it has attempted.
      const problems = run.problems.concat(plan.value?.items.filter((it) => it.status === "conflict") ?? []);
      return problems.length ? showProblems({ ...run, problems }) : notify(`Restored ${count(run.restored, "item")}.`);
    },
    done: "",
  };
}

/** An operator's selection may span projects. */
const listProjects = ({ deletes = [], project }: Job) => [...new Set(deletes.map((it) => it.project ?? project))];

/** States whether the deletions of `job` can be undone. */
export function RetentionNote({ job }: { job: Job }) {
  const { value, error } = useFetch("retention", [], () => Promise.all(listProjects(job).map(loadRetention)));
  function describe(): string {
    if (!value) return error ? "This may be permanent." : "Checking whether this can be undone…";
    const shortest = Math.min(...value);
    if (shortest) return `You can undo this for up to ${formatRetention(shortest)}, under Recently deleted.`;
    return value.some(Boolean) ? "In some of these projects, this cannot be undone." : "This cannot be undone.";
  }
  return <p aria-live="polite">{describe()}</p>;
}

/** Adds the button Undo to the notification of `job`, if its deletions are retained. */
export async function offerUndo(job: Job): Promise<void> {
  const projects = listProjects(job);
  const [project] = projects;
  if (projects.length !== 1 || !(await loadRetention(project).catch(() => 0))) return;
  const paths = (job.deletes ?? []).map((it) => it.path);
  const resources = paths.map((path) => path.replace(/.*\//, ""));
  const content = (dismiss: () => void) => (
    <>
      <bdi>{job.done}</bdi>
      <button
        type="button"
        onClick={() => {
          dismiss();
          begin({ ...restoreJob({ project, resources }, paths), subject: job.subject ?? "" });
        }}
      >
        Undo
      </button>
    </>
  );
  notify(content, false, OFFERED_MS);
}
