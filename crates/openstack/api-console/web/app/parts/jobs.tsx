// User actions: their description, execution, buttons and errors. `dialog.tsx` has their dialogs.

import { type ComponentChildren, isValidElement, type VNode } from "preact";
import { useId, useRef, useState } from "preact/hooks";
import { go } from "../lib/address";
import { capital } from "../lib/format";
import { type ApiError, asApiError } from "../lib/http";
import { type AnyResource, ownerOf, titleOf } from "../lib/kinds";
import { reloadAll } from "../lib/live";
import { isOperator, mayChange } from "../lib/session";
import { Shared } from "../lib/shared";
import type { Field, Values } from "./fields";
import { fixesOf, QUOTA_EXCEEDED, withFixes, withQuotaNames } from "./fixes";
import { Message } from "./message";
import { notify } from "./notices";

interface Control {
  /** The button's label. */
  label: string;
  /** It is offered to readers too. */
  anyRole?: boolean;
  /** Its heading in a menu. */
  group?: string;
  /** Why it is not possible now. Its button then says that. */
  refusal?: string | undefined;
}

/** A job with fields, a warning or a note opens a dialog first. */
export interface Job extends Control {
  /** The name of the affected resource. Tables and detail pages set this, `resource` and `project`. */
  subject?: string;
  resource?: string | undefined;
  project?: string | undefined;
  fields?: (Field | false)[];
  /** Initial values that must be loaded. */
  defaults?: () => Promise<Values>;
  /** The consequence of a disruptive action. */
  warning?: string | undefined;
  /** Content of the dialog above the fields. */
  introduction?: (values: Values) => ComponentChildren;
  /** Other content of the dialog, below the fields. */
  note?: ComponentChildren | ((values: Values) => ComponentChildren);
  /** The user must type the subject. */
  confirm?: boolean;
  /** It deletes its resource, so that the resource's page returns to the list. */
  removes?: boolean | undefined;
  /** The API paths of the resources that it sends to the recycle bin. Its dialog states the retention, and then offers Undo. */
  deletes?: { path: string; project?: string | undefined }[];
  /** Builds one job for a selection from the ids of its rows, instead of running the job of each. */
  combine?: (ids: string[]) => Job;
  /** Whether it applies to a selection of rows [default: if it has no fields]. */
  bulk?: boolean;
  /** The label of the dialog's button [default: the label, with "Create" for "New"]. */
  submit?: string;
  /** Empty: no command does the same. */
  command: (values: Values) => string;
  /** If it resolves to an element, such as a secret, a dialog shows that once. */
  run: (values: Values, file?: File) => Promise<unknown>;
  /** The notification after the cell has accepted it. */
  done: string;
  /** The page to open afterwards, from the result of `run`. */
  next?: (result: never) => string | undefined;
  fixes?: (error: ApiError, values: Values) => Offers;
}

export interface Link extends Control {
  to: string;
}

export type Offer = Job | Link;
export type Offers = (Offer | false | null | undefined | "")[];

export const isJob = (offer: Offer): offer is Job => "run" in offer;

/** The offers that the user's roles allow. */
export const offered = (offers: Offers) =>
  offers.filter((it): it is Offer => Boolean(it && (it.anyRole || mayChange())));

/** The same, as actions on `row`. */
export const offeredFor = (row: unknown, offers: Offers, subject = titleOf(row)): Offer[] => {
  const target = { subject, resource: (row as AnyResource).id, project: ownerOf(row) };
  return offered(offers).map((it) => ({ ...target, ...it }));
};

export interface OpenDialog {
  job: Job;
  result?: VNode;
  onDone?: (() => void) | undefined;
}

/** A fix opens above the dialog of the failed job. */
export const dialogs = new Shared<OpenDialog[]>([]);

/** Runs a job, and attaches its fixes to an error. */
export async function attempt(job: Job, values: Values, file?: File): Promise<unknown> {
  try {
    return await job.run(values, file);
  } catch (thrown) {
    const error = asApiError(thrown);
    error.resource ??= job.resource;
    error.project ??= job.project;
    throw withFixes(error, job.fixes?.(error, values) ?? []);
  }
}

/** Runs a job, and reports its success. */
export async function perform({ job, onDone }: OpenDialog, values: Values, file?: File): Promise<void> {
  const page = location.pathname;
  const result = await attempt(job, values, file).finally(reloadAll);
  notify(job.done);
  if (isValidElement(result)) dialogs.value = [...dialogs.value, { job, result }];
  // A fix returns to the job that needed it.
  if (onDone) return onDone();
  const next = page === location.pathname && job.next?.(result as never);
  if (next) go(next);
}

const hasDialog = (job: Job) => job.fields || job.warning || job.note || job.confirm;

export function begin(job: Job, onDone?: () => void): void {
  if (hasDialog(job)) dialogs.value = [...dialogs.value, { job, onDone }];
  else perform({ job, onDone }, {}).catch((error) => notifyError(error, () => begin(job, onDone)));
}

export function notifyError(error: unknown, retry?: () => void): void {
  const content = (dismiss: () => void) => (
    <Explanation
      error={asApiError(error)}
      onFixed={() => {
        dismiss();
        retry?.();
      }}
    />
  );
  notify(content, true);
}

/** An error's message with names instead of ids, the next step, and the buttons of its fixes. */
export function Explanation({ error, onFixed }: { error: ApiError; onFixed?: (() => void) | undefined }) {
  const [{ message }, fixes] = [error, offered(fixesOf(error))];
  const needsQuota = QUOTA_EXCEEDED.test(message) && !/\. [A-Z]/.test(message) && !isOperator();
  return (
    <>
      <bdi>
        <Message text={capital(withQuotaNames(message))} />
      </bdi>
      {/[.?!`]$/.test(message) ? " " : ". "}
      {needsQuota ? "Delete unused resources, or ask an administrator for more." : error.advice}
      {fixes.length > 0 && (
        <span class="actions start fixes">
          {fixes.map((fix) => (
            <JobButton key={fix.label} job={fix} onDone={onFixed} />
          ))}
        </span>
      )}
    </>
  );
}

interface JobButtonProps {
  job: Offers[number];
  look?: "" | "primary" | "quiet";
  onDone?: (() => void) | undefined;
}

/** Renders nothing if the user's roles do not allow the job. */
export function JobButton({ job: offer, look = "", onDone }: JobButtonProps) {
  const [job] = offered([offer]);
  if (!job) return null;
  if (job.refusal) {
    const { label, refusal } = job;
    return (
      <button
        type="button"
        class={look === "quiet" ? "quiet refused" : "refused"}
        aria-disabled="true"
        title={refusal}
        onClick={() => notify(`${label}: ${refusal}`)}
      >
        {label}
      </button>
    );
  }
  if (!isJob(job)) {
    return (
      <a class={`button ${look}`} href={job.to}>
        {job.label}
      </a>
    );
  }
  const title = hasDialog(job) ? undefined : job.command({});
  return (
    <button
      type="button"
      class={job.removes ? `${look} danger` : look}
      title={title}
      onClick={() => begin(job, onDone)}
    >
      {job.label}
      {job.subject && <span class="unseen"> {job.subject}</span>}
    </button>
  );
}

/** A dropdown menu of jobs. */
export function JobMenu({ jobs, subject, look }: { jobs: Offers; subject: string; look?: "quiet" }) {
  const [id, list] = [useId(), useRef<HTMLDivElement>(null)];
  // A list has fifty of these, and few are ever opened.
  const [wasOpened, setOpened] = useState(false);
  const all = offered(jobs);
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
  if (!all.length) return null;
  const groups = [...Map.groupBy(all, (job) => job.group ?? "")];
  return (
    <>
      <button type="button" class={`more ${look ?? ""}`} popovertarget={id} onClick={position}>
        {look ? <span aria-hidden="true">···</span> : "More"}
        <span class="unseen"> actions for {subject}</span>
      </button>
      <div
        id={id}
        ref={list}
        popover="auto"
        class={groups.length > 2 ? "menu grouped" : "menu"}
        onClickCapture={() => list.current?.hidePopover()}
      >
        {wasOpened &&
          groups.map(([title, members]) => (
            <div key={title}>
              {title && <small>{title}</small>}
              {members.map((job) => (
                <JobButton key={job.label} job={job} />
              ))}
            </div>
          ))}
      </div>
    </>
  );
}

/** Up to three jobs as buttons. Of more, the first two that are possible, and a menu with the rest. */
export function JobBar({ jobs, subject }: { jobs: Offers; subject: string }) {
  const all = offered(jobs);
  const shown = all.length > 3 ? all.filter((job) => !job.refusal).slice(0, 2) : all;
  return (
    <>
      {shown.map((job) => (
        <JobButton key={job.label} job={job} />
      ))}
      <JobMenu key="more" jobs={all.filter((job) => !shown.includes(job))} subject={subject} />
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
  return { ...state, submit, reset: () => setState({ isBusy: false }) };
}
