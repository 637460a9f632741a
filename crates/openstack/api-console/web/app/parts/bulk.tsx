// Jobs on a selection of rows: one confirmation, a few requests at a time, and a result for each row.

import { useLayoutEffect } from "preact/hooks";
import { count, number } from "../lib/format";
import { type ApiError, asApiError } from "../lib/http";
import { inParallel } from "../lib/pool";
import { Shared, useShared } from "../lib/shared";
import type { Values } from "./fields";
import { failure } from "./fixes";
import { attempt, begin, Explanation, isJob, type Job, type Offer } from "./jobs";

export const isBulk = (offer: Offer): offer is Job => isJob(offer) && !offer.refusal && (offer.bulk ?? !offer.fields);

interface Item {
  job: Job;
  isDone?: boolean;
  error?: ApiError | undefined;
}

interface Batch {
  items: Item[];
  /** The number of selected rows to which the job does not apply. */
  skipped: number;
  changes: Shared<number>;
  isCancelled?: boolean;
}

function Items({ batch }: { batch: Batch }) {
  useShared(batch.changes);
  useLayoutEffect(
    () => () => {
      batch.isCancelled = true;
    },
    [],
  );
  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard has to scroll it */}
      <ul class="concerns batch" tabIndex={0}>
        {batch.items
          .toSorted((one, other) => +!one.error - +!other.error)
          .map(({ job, isDone, error }) => (
            <li key={job} class={error ? "bad" : isDone ? "good" : "idle"}>
              <bdi>{job.subject}</bdi> {isDone && <small>Done</small>}
              {error && (
                <small class="line">
                  <Explanation error={error} />
                </small>
              )}
            </li>
          ))}
      </ul>
      {batch.skipped > 0 && <small>Skips {number(batch.skipped)} of the selection, to which it does not apply.</small>}
    </>
  );
}

/** Runs the jobs that have not succeeded yet. Closing the dialog starts no further ones. */
async function runBatch(batch: Batch, values: Values): Promise<void> {
  const open = () => batch.items.filter((it) => !it.isDone);
  await inParallel(open(), async (item) => {
    if (batch.isCancelled) return;
    item.error = await attempt(item.job, values).then(() => undefined, asApiError);
    item.isDone = !item.error;
    batch.changes.value++;
  });
  const [left, all] = [open(), batch.items.length];
  if (!left.length) return;
  const names = `${left.slice(0, 5).map((it) => ` ${it.job.subject}`)}${left.length > 5 ? ", …" : ""}`;
  throw failure(`${number(left.length)} of ${number(all)} ${batch.isCancelled ? "not done" : "failed"}:${names}`);
}

function combined(first: Job, jobs: Job[], { rows, noun, onClear }: SelectionProps): Job {
  const batch = { items: jobs.map((job) => ({ job })), skipped: rows.length - jobs.length, changes: new Shared(0) };
  const subject = jobs.length > 1 ? count(jobs.length, noun) : (first.subject ?? "");
  if (first.combine) return { ...first.combine(jobs.flatMap((job) => job.resource ?? [])), subject };
  return {
    label: first.label,
    subject,
    fields: first.fields ?? [],
    warning: [...new Set(jobs.map((job) => job.warning))].join(" ").trim(),
    confirm: jobs.some((job) => job.confirm),
    deletes: jobs.flatMap(({ deletes = [], project }) => deletes.map((it) => ({ project, ...it }))),
    note: <Items batch={batch} />,
    command: (values) => jobs.map((job) => job.command(values)).join("\n"),
    run: (values) => runBatch(batch, values).then(onClear),
    done: `${first.label}: requested for ${subject}.`,
  };
}

interface SelectionProps {
  /** The offers of each selected row. */
  rows: Offer[][];
  noun: string;
  onClear: () => void;
}

/** One button for each label among the rows' jobs. */
export function SelectionBar(props: SelectionProps) {
  const all = props.rows.flat().filter(isBulk);
  const distinct = [...new Map(all.map((job) => [job.label, job])).values()];
  return (
    <div class="selection">
      <strong role="status">{number(props.rows.length)} selected</strong>
      {distinct
        .sort((one, other) => +!!one.removes - +!!other.removes)
        .map((job) => {
          const jobs = all.filter(({ label }) => label === job.label);
          return (
            <button
              key={job.label}
              type="button"
              class={job.removes ? "danger" : ""}
              onClick={() => begin(combined(job, jobs, props))}
            >
              {job.label}
              {jobs.length < props.rows.length && <small> {jobs.length}</small>}
            </button>
          );
        })}
      <button type="button" class="quiet" onClick={props.onClear}>
        Clear selection
      </button>
    </div>
  );
}
