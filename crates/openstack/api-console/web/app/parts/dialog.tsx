// The dialogs of jobs: a form or a question, and a result.

import { useEffect, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../lib/http";
import { useShared } from "../lib/shared";
import { type Field, Fields, initially, submitted, type Values } from "./fields";
import { dialogs, notifyError, type OpenDialog, perform, useSubmit } from "./jobs";
import { Command, Loading, Problem } from "./page";
import { offerUndo, RetentionNote } from "./undo";

/** Without the characters that cannot be seen. */
const visible = (text: string) => text.normalize().replace(/[\s\p{C}]/gu, "");

const confirmation = (phrase: string): Field => ({
  name: "confirmation",
  label: "Confirmation",
  hint: (
    <>
      Type{" "}
      <strong>
        <bdi>{phrase}</bdi>
      </strong>{" "}
      to confirm.
    </>
  ),
  validate: (typed) => visible(typed) !== visible(phrase) && "The text does not match.",
});

function JobForm({ open, close }: { open: OpenDialog; close: () => void }) {
  const { job } = open;
  const [form, file] = [useRef<HTMLFormElement>(null), useRef<File | undefined>(undefined)];
  const phrase = job.subject && visible(job.subject) ? job.subject : job.label;
  const fields = [...(job.fields ?? []), Boolean(job.confirm) && confirmation(phrase)];
  const [values, setValues] = useState(() => initially(fields));
  const [loading, setLoading] = useState<{ isPending?: boolean; error?: ApiError }>({ isPending: !!job.defaults });
  const change = (changed: Values, chosen?: File) => {
    file.current = chosen ?? file.current;
    setValues((before) => ({ ...before, ...changed }));
  };
  useEffect(() => {
    job.defaults?.().then(
      (defaults) => {
        change(defaults);
        setLoading({});
      },
      (error) => setLoading({ error: asApiError(error) }),
    );
  }, []);
  useLayoutEffect(() => form.current?.querySelector<HTMLElement>("input, select, textarea")?.focus(), [loading]);
  const given = submitted(fields, values);
  const finish = () => {
    close();
    void offerUndo(job);
  };
  const { submit, isBusy, error } = useSubmit(() =>
    perform(open, given, file.current).then(finish, (thrown) => {
      if (dialogs.value.includes(open)) throw thrown;
      notifyError(thrown);
    }),
  );
  const command = job.command(given);
  const isReady = !loading.isPending && !loading.error;
  return (
    <form ref={form} onSubmit={submit}>
      {job.warning && <p>{job.warning}</p>}
      {Boolean(job.deletes?.length) && <RetentionNote job={job} />}
      {loading.isPending && <Loading />}
      {isReady && job.introduction?.(given)}
      {isReady && <Fields fields={fields} values={values} onChange={change} />}
      {isReady && (typeof job.note === "function" ? job.note(given) : job.note && <div>{job.note}</div>)}
      <Problem error={error ?? loading.error} onFixed={() => isReady && form.current?.requestSubmit()} />
      <div class="actions">
        <button type="button" onClick={close}>
          Cancel
        </button>
        <button
          type="submit"
          class={job.warning ? "primary danger" : "primary"}
          disabled={!isReady}
          aria-disabled={isBusy}
        >
          {isBusy ? "Working…" : (job.submit ?? job.label.replace(/^New/, "Create"))}
        </button>
      </div>
      {command && <Command text={command} />}
    </form>
  );
}

function Dialog({ open }: { open: OpenDialog }) {
  const [{ job, result }, dialog, id] = [open, useRef<HTMLDialogElement>(null), useId()];
  useLayoutEffect(() => {
    dialog.current?.showModal();
    // The focus on "Done" would scroll past the start of a long result.
    if (result) dialog.current?.scrollTo(0, 0);
  }, []);
  const close = () => dialog.current?.close();
  const closed = () => {
    dialogs.value = dialogs.value.filter((it) => it !== open);
    // The job may have removed its own button.
    if (!document.activeElement?.closest("main, header, dialog[open]"))
      document.querySelector("main")?.focus({ preventScroll: true });
  };
  const followed = ({ target }: Event) => (target as Element).closest("a[href]:not([download])") && closeAll();
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={closed} onClickCapture={followed}>
      <h2 id={id}>
        {job.label}
        {job.subject && (
          <small>
            <bdi>{job.subject}</bdi>
          </small>
        )}
      </h2>
      {result ? (
        <div class="stack">
          {result}
          <div class="actions">
            <button type="button" class="primary" onClick={close}>
              Done
            </button>
          </div>
        </div>
      ) : (
        <JobForm open={open} close={close} />
      )}
    </dialog>
  );
}

function closeAll(): void {
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}
addEventListener("popstate", closeAll);

export function JobDialogs() {
  useLayoutEffect(
    () => () => {
      dialogs.value = [];
    },
    [],
  );
  return (
    <>
      {useShared(dialogs).map((open) => (
        <Dialog key={open} open={open} />
      ))}
    </>
  );
}
