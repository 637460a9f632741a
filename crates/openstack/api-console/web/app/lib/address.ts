// The page's URL. It determines the whole view, so it can be shared.

import { withQuery } from "./http";
import { Shared, useShared } from "./shared";

export const address = new Shared(new URL(location.href));

export function go(to: string, how: "push" | "replace" = "push"): void {
  const next = new URL(to, address.value);
  if (next.origin !== location.origin) throw new Error(`${to} is not a page of the console.`);
  try {
    history[`${how}State`](null, "", next);
  } catch {
    // Browsers ignore or refuse a burst of changes. The view must still follow, or a form would lose typed text.
  }
  address.value = next;
}

/** The query parameters and their setter, which resets pagination unless it sets `after`. */
export function useQuery(): [Record<string, string | undefined>, (changed: Record<string, string>) => void] {
  const query = Object.fromEntries(useShared(address).searchParams);
  return [query, (changed) => go(here({ after: "", ...changed }), "replace")];
}

/** The current URL with changed parameters. */
export const here = (changed: Record<string, string>) =>
  withQuery(address.value.pathname, { ...Object.fromEntries(address.value.searchParams), ...changed });

addEventListener("popstate", () => {
  address.value = new URL(location.href);
});
addEventListener("click", (event) => {
  const link = (event.target as Element).closest("a");
  const isPlain = !(event.metaKey || event.ctrlKey || event.shiftKey || event.altKey || event.button);
  if (link && isPlain && link.origin === location.origin && !link.download && !link.hash) {
    event.preventDefault();
    go(link.pathname + link.search);
  }
});
