// Commands that a control host runs as root: the dialogs with their plans, and their progress.

import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { operatorCli } from "../lib/format";
import { asApiError, cell, post } from "../lib/http";
import { useGet, usePolling } from "../lib/load";
import { mayChange } from "../lib/session";
import { Shared, useShared } from "../lib/shared";
import type { Field, Values } from "./fields";
import { failure } from "./fixes";
import { begin, type Job } from "./jobs";
import { Section } from "./page";
import { Ago, State, type Tone } from "./values";

interface Task {
  command: string;
  options: Values;
}

interface Plan {
  output: string;
  /** Empty if the command has failed. */
  digest: string;
}

interface TaskRun {
  command: string;
  operator: string;
  started_us: number;
  state: "running" | "succeeded" | "failed" | "interrupted" | "";
  output: string;
}

/** `task` is `null` if the host does not answer. */
interface HostProgress {
  name: string;
  task: TaskRun | null;
}

export interface TaskForm {
  label: string;
  /** The command's words. */
  command: string;
  /** Their names are the command's options. */
  fields?: Field[];
  /** Options that the form does not ask for. */
  fixed?: Values;
  /** The option that is the command's argument. */
  argument?: string;
  warning: string;
}

const TONES: Record<string, Tone> = { running: "busy", succeeded: "good", failed: "bad", interrupted: "warn" };
/** A command that has ended is shown for a day after its start. */
const SHOWN_MICROS = 86_400e6;
const FLAGS = ["all", "dhcp", "share"];

function Output({ text, label, follows }: { text: string; label: string; follows?: boolean }) {
  const box = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    if (follows) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [text]);
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard has to scroll it
    <section ref={box} class="log output" tabIndex={0} aria-label={label}>
      <pre>{text}</pre>
    </section>
  );
}

function PlanView({ shared }: { shared: Shared<Plan | undefined> }) {
  const plan = useShared(shared);
  // The command's last line is advice for a terminal.
  return plan && <Output label="Plan" text={plan.output.replace(/^nothing was changed.*\n?$/m, "").trimEnd()} />;
}

function formatCommand({ command, argument = "" }: TaskForm, { [argument]: value, ...options }: Values): string {
  const typed = Object.entries(options).map(([name, text]) => [name, FLAGS.includes(name) ? !!text : text]);
  return operatorCli(command, Object.fromEntries(typed), ...(value ? [value] : []));
}

/** Shows the command's plan. Its host runs it only if the plan is still the same. */
function confirmation(form: TaskForm, task: Task): Job {
  const plan = new Shared<Plan | undefined>(undefined);
  async function load(): Promise<Values> {
    plan.value = await post<Plan>(cell("host-tasks/plan"), task);
    return {};
  }
  return {
    label: form.label,
    warning: form.warning,
    defaults: load,
    note: <PlanView shared={plan} />,
    command: () => formatCommand(form, task.options),
    async run() {
      const confirmed = plan.value?.digest;
      try {
        if (!confirmed) throw failure("The command refuses this. Fix the cause above, and try again.");
        await post(cell("host-tasks"), { task, digest: confirmed });
      } catch (error) {
        if (asApiError(error).isRetryable) throw error;
        await load();
        const hasNewPlan = plan.value?.digest && plan.value.digest !== confirmed;
        throw hasNewPlan ? failure("The plan has changed. Review it, and confirm again.") : error;
      }
    },
    done: "The command has started. It continues if you close this tab.",
  };
}

/** A form for the command's options, if it has any, and then its plan. */
export function hostTask(form: TaskForm): Job {
  const { label, command, fields, fixed } = form;
  const confirm = (values: Values) => confirmation(form, { command, options: { ...values, ...fixed } });
  if (!fields) return { ...confirm({}), bulk: false };
  return {
    label,
    fields,
    submit: "Show plan",
    command: (values) => formatCommand(form, { ...values, ...fixed }),
    run: async (values) => begin(confirm(values)),
    done: "",
  };
}

/** The running or latest command, if its words start with one of `commands`. */
export function HostTaskProgress({ commands, onEnd }: { commands: string[]; onEnd?: () => void }) {
  const loaded = useGet<{ hosts: HostProgress[] }>(mayChange() ? cell("host-tasks") : undefined, ["liveness"]);
  // A host does not answer while its network changes or it reboots.
  const known = useRef(new Map<string, TaskRun>()).current;
  for (const { name, task } of loaded.value?.hosts ?? []) if (task) known.set(name, task);
  const [host, task] = [...known].sort(([, one], [, other]) => other.started_us - one.started_us)[0] ?? [];
  const isRunning = task?.state === "running";
  const isSilent = Boolean(loaded.error) || loaded.value?.hosts.some((it) => it.name === host && !it.task);
  usePolling(loaded, isRunning ? `${task.output.length} ${isSilent}` : "");
  useEffect(() => (isRunning ? onEnd : undefined), [isRunning]);
  if (!task || !commands.some((it) => task.command.startsWith(it))) return null;
  if (!isRunning && Date.now() * 1000 - task.started_us > SHOWN_MICROS) return null;
  return (
    <Section
      title={`mainstay ${task.command}`}
      actions={
        <span role="status">
          <State state={task.state} tone={TONES[task.state]} />
        </span>
      }
    >
      <p>
        <bdi>{task.operator}</bdi> started it <Ago at={task.started_us} /> on {host}.{" "}
        {isRunning && isSilent && "That host does not answer now, as during its reboot."}
        {["failed", "interrupted"].includes(task.state) &&
          "Fix the cause, and start it again: it completes what is missing."}
      </p>
      <Output label="Output" text={task.output.trimEnd()} follows />
    </Section>
  );
}
