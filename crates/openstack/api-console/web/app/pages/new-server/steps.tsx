// A form whose submission runs several steps in this tab, and shows the state of each.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { go } from "../../lib/address";
import type { Step } from "../../lib/connectivity";
import type { ApiError } from "../../lib/http";
import { reloadAll } from "../../lib/live";
import { type Field, Fields, type Values } from "../../parts/fields";
import { notifyError, useSubmit } from "../../parts/jobs";
import { Problem } from "../../parts/page";
import type { Tone } from "../../parts/values";
import "../../style/server.css";

/** `run` returns the page to open afterwards. */
export function useSteps(run: (step: Step) => Promise<string>) {
  const [states, setStates] = useState<Record<string, [Tone, string]>>({});
  const step: Step = async (label, found, create) => {
    const show = (...state: [Tone, string]) => setStates((before) => ({ ...before, [label]: state }));
    show("busy", "Creating…");
    try {
      const result = found ?? (await create());
      show("good", found ? "Exists" : "Created");
      return result;
    } catch (error) {
      show("bad", "Failed");
      throw error;
    }
  };
  const submission = useSubmit(async () => {
    const page = location.pathname;
    setStates({});
    const askFirst = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", askFirst);
    try {
      const next = await run(step).finally(reloadAll);
      if (page === location.pathname) go(next);
    } catch (thrown) {
      if (page === location.pathname) throw thrown;
      notifyError(thrown);
    } finally {
      removeEventListener("beforeunload", askFirst);
    }
  });
  return { ...submission, states };
}

interface StepsFormProps {
  /** The fields by the title of their section. */
  groups: Record<string, Field[]>;
  values: Values;
  onChange: (changed: Record<string, string>, file?: File) => void;
  steps: ReturnType<typeof useSteps>;
  /** An error in loading the form. */
  error: ApiError | undefined;
  submit: string;
}

export function StepsForm(props: StepsFormProps) {
  const { states, isBusy, error } = props.steps;
  // The steps and the error appear above the button, and would push it out of the window.
  const button = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => {
    if (isBusy || error) button.current?.scrollIntoView({ block: "nearest" });
  }, [states, error]);
  return (
    <form class="card" onSubmit={props.steps.submit}>
      {Object.entries(props.groups).map(([title, fields]) => (
        <section key={title}>
          <h2>{title}</h2>
          <Fields fields={fields} values={props.values} onChange={props.onChange} />
        </section>
      ))}
      <div role="status">
        {Object.keys(states).length > 0 && (
          <ul class="concerns">
            {Object.entries(states).map(([label, [tone, state]]) => (
              <li key={label} class={tone}>
                <bdi>{label}</bdi> <small>{state}</small>
              </li>
            ))}
          </ul>
        )}
      </div>
      <Problem error={(!isBusy && error) || props.error} />
      <div class="actions">
        {error && <small>Submitting again reuses what exists.</small>}
        <button ref={button} type="submit" class="primary" aria-disabled={isBusy}>
          {props.submit}
        </button>
      </div>
    </form>
  );
}
