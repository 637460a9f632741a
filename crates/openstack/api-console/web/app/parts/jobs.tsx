// User actions. Those with fields or a warning open a dialog first.

import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../lib/http";
import { Shared, useShared } from "../lib/shared";
import { type Field, Fields, initially, type Values } from "./fields";
import { notify } from "./notices";
import { Command, Problem } from "./page";

export interface Job {
  /** The button's label. */
  label: string;
  /** The name of the affected resource. */
  subject?: string;
  fields?: Field[];
  /** The consequence of a destructive action. */
  warning?: string;
  command: (values: Values) => string;
  run: (values: Values, file?: File) => Promise<unknown>;
  /** The notification after the cell has accepted it. */
  done: string;
}

const open = new Shared<Job | undefined>(undefined);

function begin(job: Job): void {
  if (job.fields || job.warning) {
    open.value = job;
    return;
  }
  const failed = ({ message, advice }: ApiError) => notify(`${message} ${advice}`, true);
  job.run({}).then(
    () => notify(job.done),
    (error) => failed(asApiError(error)),
  );
}

export function JobButton({ job, look = "" }: { job: Job; look?: "" | "primary" | "quiet" }) {
  const title = job.fields || job.warning ? undefined : job.command({});
  return (
    <button type="button" class={look} title={title} onClick={() => begin(job)}>
      {job.label}
      {job.subject && <span class="unseen"> {job.subject}</span>}
    </button>
  );
}

/** A dropdown menu of jobs. */
export function JobMenu({ jobs, subject, look }: { jobs: (Job | false)[]; subject: string; look?: "quiet" }) {
  const [id, list] = [useId(), useRef<HTMLDivElement>(null)];
  // A list has fifty of these, and few are ever opened.
  const [wasOpened, setOpened] = useState(false);
  const offered = jobs.filter((job) => job !== false);
  const position = ({ currentTarget: button }: { currentTarget: HTMLElement }) => {
    const { right, top, bottom } = button.getBoundingClientRect();
    setOpened(true);
    const isAbove = bottom > innerHeight * 0.6;
    Object.assign(list.current?.style ?? {}, {
      right: `${Math.min(document.documentElement.clientWidth - right, innerWidth - 220)}px`,
      top: isAbove ? "auto" : `${bottom + 4}px`,
      bottom: isAbove ? `${innerHeight - top + 4}px` : "auto",
      maxHeight: `${(isAbove ? top : innerHeight - bottom) - 12}px`,
    });
  };
  const choose = (job: Job) => {
    list.current?.hidePopover();
    begin(job);
  };
  if (!offered.length) return null;
  return (
    <>
      <button type="button" class={`more ${look ?? ""}`} popovertarget={id} onClick={position}>
        {look ? <span aria-hidden="true">···</span> : "More"}
        <span class="unseen"> actions for {subject}</span>
      </button>
      <div id={id} ref={list} popover="auto" class="menu">
        {wasOpened &&
          offered.map((job) => (
            <button key={job.label} type="button" class={job.warning ? "danger" : ""} onClick={() => choose(job)}>
              {job.label}
            </button>
          ))}
      </div>
    </>
  );
}

/** Submits a form, one request at a time, and holds its error. */
export function useSubmit(run: () => Promise<unknown>) {
  const [state, setState] = useState<{ isBusy: boolean; error?: ApiError }>({ isBusy: false });
  const submit = (event: Event) => {
    event.preventDefault();
    if (state.isBusy) return;
    setState({ isBusy: true });
    run().then(
      () => setState({ isBusy: false }),
      (error) => setState({ isBusy: false, error: asApiError(error) }),
    );
  };
  return { ...state, submit };
}

function JobForm({ job }: { job: Job }) {
  const [dialog, file] = [useRef<HTMLDialogElement>(null), useRef<File | undefined>(undefined)];
  const [values, setValues] = useState(() => initially(job.fields ?? []));
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const close = () => dialog.current?.close();
  const { submit, isBusy, error } = useSubmit(() =>
    job
      .run(values, file.current)
      .then(close)
      .then(() => notify(job.done)),
  );
  const change = (changed: Values, chosen?: File) => {
    file.current = chosen ?? file.current;
    setValues((before) => ({ ...before, ...changed }));
  };
  const closed = () => {
    if (open.value === job) open.value = undefined;
  };
  return (
    <dialog ref={dialog} aria-labelledby="job" onClose={closed}>
      <form onSubmit={submit}>
        <h2 id="job">
          {job.label}
          {job.subject && (
            <small>
              <bdi>{job.subject}</bdi>
            </small>
          )}
        </h2>
        {job.warning && <p>{job.warning}</p>}
        <Fields fields={job.fields ?? []} values={values} onChange={change} />
        <Problem error={error} />
        <div class="actions">
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button type="submit" class={job.warning ? "primary danger" : "primary"} aria-disabled={isBusy}>
            {isBusy ? "Working…" : job.label.replace(/^New/, "Create")}
          </button>
        </div>
        <Command text={job.command(values)} />
      </form>
    </dialog>
  );
}

export function JobDialog() {
  const job = useShared(open);
  useLayoutEffect(
    () => () => {
      open.value = undefined;
    },
    [],
  );
  return job ? <JobForm key={job} job={job} /> : null;
}
