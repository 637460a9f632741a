// An observable value that several components share.

import { useLayoutEffect, useState } from "preact/hooks";

export class Shared<T> {
  #value: T;
  readonly #listeners = new Set<() => void>();

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  set value(value: T) {
    this.#value = value;
    for (const listener of [...this.#listeners]) listener();
  }

  /** Calls `listener` after each change. Returns the unsubscribe function. */
  listen(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }
}

/** Returns the value, and rerenders the caller when it changes. */
export function useShared<T>(shared: Shared<T>): T {
  const [, draw] = useState(() => shared.value);
  useLayoutEffect(() => {
    draw(() => shared.value);
    return shared.listen(() => draw(() => shared.value));
  }, [shared]);
  return shared.value;
}
