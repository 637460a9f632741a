// What a part of a page shows: asked for at once, and again whenever the stream says that it may have changed.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { asRefusal, get, pause, type Refusal } from "./http";
import { changes, EVERYTHING } from "./live";

/** After an answer, the next question waits so many times as long as that took: a busy cell is not kept busier by those who watch it. */
const RESTS = 2;
const REST_MS_MAX = 5000;
const AFTER_FAILURE_MS = 3000;
const UNSTORED_MS = 3000;
const UNSTORED_MS_MAX = 30_000;

export interface Loaded<T> {
  /** While another question is under way, the answer to the one before. */
  value: T | undefined;
  error: Refusal | undefined;
  /** The question that `value` answers. */
  key: string | undefined;
  isBehind: boolean;
  reload: () => void;
}

function concerns(changed: string[], topics: string[]): boolean {
  const isEach = (topic: string) => topic.startsWith("server/") && changed.includes("server/*");
  return changed.includes(EVERYTHING) || topics.some((topic) => changed.includes(topic) || isEach(topic));
}

/** What `ask` answers. `key` names the question; without one nothing is asked. `topics`: the kinds of things that the answer is made of. */
export function useAnswer<T>(key: string | undefined, topics: string[], ask: () => Promise<T>): Loaded<T> {
  const [state, setState] = useState<{ value?: T; error?: Refusal; key?: string }>({});
  const asking = useRef({ key, ask, isDue: false, isAsking: false, isGone: false, wake: () => {} }).current;
  asking.ask = ask;

  // One question at a time, and then the newest: keys that are typed meanwhile are passed over.
  async function reload(): Promise<void> {
    asking.isDue = true;
    if (asking.isAsking) return;
    asking.isAsking = true;
    while (asking.isDue && asking.key !== undefined && !asking.isGone) {
      asking.isDue = false;
      const [asked, began] = [asking.key, performance.now()];
      let rest = AFTER_FAILURE_MS;
      try {
        setState({ value: await asking.ask(), key: asked });
        rest = Math.min((performance.now() - began) * RESTS, REST_MS_MAX);
      } catch (failure) {
        const error = asRefusal(failure);
        setState((before) => ({ ...(error.passes && before.key === asked && before), error, key: asked }));
        if (error.passes) asking.isDue ||= !document.hidden;
        else rest = 0;
      }
      if (asked === asking.key) await Promise.race([pause(rest), new Promise<void>((wake) => (asking.wake = wake))]);
    }
    asking.isAsking = false;
  }

  useLayoutEffect(() => {
    Object.assign(asking, { key, isGone: false }).wake();
    void reload();
    const leave = changes.listen(() => concerns(changes.value, topics) && reload());
    return () => {
      asking.isGone = true;
      leave();
    };
  }, [key, topics.join()]);

  const { value, error } = key === undefined ? ({} as typeof state) : state;
  return { value, error, key: state.key, isBehind: state.key !== key, reload };
}

/** What a `GET` of `path` answers. */
export const useGet = <T>(path: string | undefined, topics: string[]) =>
  useAnswer(path, topics, () => get<T>(path ?? ""));

/**
 * Failed attempts and the health of processes are not in the store, so no stream tells of them. They are asked for while some are `shown`,
 * and ever more seldom while that stays the same.
 */
export function useUnstored(loaded: Loaded<unknown>, shown: string): void {
  useEffect(() => {
    let timer: number | undefined;
    function askAfter(ms: number): void {
      timer = window.setTimeout(() => {
        if (!document.hidden) loaded.reload();
        askAfter(Math.min(2 * ms, UNSTORED_MS_MAX));
      }, ms);
    }
    if (shown) askAfter(UNSTORED_MS);
    return () => clearTimeout(timer);
  }, [shown]);
}
