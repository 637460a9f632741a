// Data loading: fetches immediately, and again whenever the stream reports a relevant change.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError, get, pause } from "./http";
import { changes, EVERYTHING } from "./live";

/** The next request waits this multiple of the last one's duration, so that open tabs do not overload a busy cell. */
const DELAY_FACTOR = 2;
const DELAY_MS_MAX = 5000;
const AFTER_FAILURE_MS = 3000;
const POLL_MS = 3000;
const POLL_MS_MAX = 30_000;

export interface LoadState<T> {
  /** The previous response while a request is in flight. */
  value: T | undefined;
  error: ApiError | undefined;
  /** The key that `value` belongs to. */
  key: string | undefined;
  isStale: boolean;
  reload: () => void;
}

function concerns(changed: string[], topics: string[]): boolean {
  const isEach = (topic: string) => topic.startsWith("server/") && changed.includes("server/*");
  return changed.includes(EVERYTHING) || topics.some((topic) => changed.includes(topic) || isEach(topic));
}

/** The result of `fetcher`. `key` identifies the query, and `undefined` disables it. A change in `topics` refetches it. */
export function useFetch<T>(key: string | undefined, topics: string[], fetcher: () => Promise<T>): LoadState<T> {
  const [state, setState] = useState<{ value?: T; error?: ApiError; key?: string }>({});
  const loader = useRef({ key, fetcher, isDue: false, isFetching: false, isGone: false, wake: () => {} }).current;
  loader.fetcher = fetcher;

  // One request at a time, then the newest: intermediate keys are skipped.
  async function reload(): Promise<void> {
    loader.isDue = true;
    if (loader.isFetching) return;
    loader.isFetching = true;
    while (loader.isDue && loader.key !== undefined && !loader.isGone) {
      loader.isDue = false;
      const [requested, began] = [loader.key, performance.now()];
      let rest = AFTER_FAILURE_MS;
      try {
        setState({ value: await loader.fetcher(), key: requested });
        rest = Math.min((performance.now() - began) * DELAY_FACTOR, DELAY_MS_MAX);
      } catch (failure) {
        const error = asApiError(failure);
        setState((before) => ({ ...(error.isRetryable && before.key === requested && before), error, key: requested }));
        if (error.isRetryable) loader.isDue ||= !document.hidden;
        else rest = 0;
      }
      if (requested === loader.key)
        await Promise.race([pause(rest), new Promise<void>((wake) => (loader.wake = wake))]);
    }
    loader.isFetching = false;
  }

  useLayoutEffect(() => {
    Object.assign(loader, { key, isGone: false }).wake();
    void reload();
    const leave = changes.listen(() => concerns(changes.value, topics) && reload());
    return () => {
      loader.isGone = true;
      leave();
    };
  }, [key, topics.join()]);

  const { value, error } = key === undefined ? ({} as typeof state) : state;
  return { value, error, key: state.key, isStale: state.key !== key, reload };
}

/** The response to a `GET` of `path`. */
export const useGet = <T>(path: string | undefined, topics: string[]) =>
  useFetch(path, topics, () => get<T>(path ?? ""));

/**
 * Failed attempts and process health are not in the store, so the stream does not report them. They are polled while some are `shown`,
 * with backoff while that is unchanged.
 */
export function usePolling(loaded: LoadState<unknown>, shown: string): void {
  useEffect(() => {
    let timer: number | undefined;
    function pollAfter(ms: number): void {
      timer = window.setTimeout(() => {
        if (!document.hidden) loaded.reload();
        pollAfter(Math.min(2 * ms, POLL_MS_MAX));
      }, ms);
    }
    if (shown) pollAfter(POLL_MS);
    return () => clearTimeout(timer);
  }, [shown]);
}
