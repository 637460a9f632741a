// The progress of a job with several steps, for its dialog.

import type { VNode } from "preact";
import { Shared, useShared } from "../lib/shared";
import { Progress } from "./values";

interface Step {
  text: string;
  /** The part of the job that is done, from 0 to 1. */
  share?: number | undefined;
}

export interface JobProgress {
  view: VNode;
  report: (text: string, share?: number) => void;
  /** Runs the job's steps, and then clears the view. */
  track: <T>(steps: () => Promise<T>) => Promise<T>;
}

function StepView({ current }: { current: Shared<Step | undefined> }) {
  const step = useShared(current);
  return (
    <div role="status">
      {step && <bdi>{step.text}</bdi>}
      {step?.share !== undefined && <Progress label="Progress" share={step.share} />}
    </div>
  );
}

export function createProgress(): JobProgress {
  const current = new Shared<Step | undefined>(undefined);
  return {
    view: <StepView current={current} />,
    report(text, share) {
      current.value = { text, share };
    },
    track: (steps) =>
      steps().finally(() => {
        current.value = undefined;
      }),
  };
}
