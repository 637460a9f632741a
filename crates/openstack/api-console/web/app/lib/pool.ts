// Bounded concurrency.

const WORKERS = 4;

/** Calls `task` for each item, a few at a time. `task` must handle its errors. */
export async function inParallel<T>(items: T[], task: (item: T) => Promise<unknown>): Promise<void> {
  const queue = items.values();
  const work = async () => {
    for (const item of queue) await task(item);
  };
  await Promise.all(Array.from({ length: WORKERS }, work));
}
