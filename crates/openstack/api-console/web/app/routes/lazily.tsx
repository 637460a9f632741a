// Pages whose code is loaded on demand.

import { useLayoutEffect, useState } from "preact/hooks";
import type { RouteProps, View } from "../lib/sections";
import { Loading } from "../parts/page";

/** A failed import stays failed for this document, and an upgrade replaces the chunks. */
const LoadFailure = () => (
  <>
    <h1>Page not loaded</h1>
    <p class="note bad" role="alert">
      The connection failed, or the cell was upgraded since this tab was opened.
    </p>
    <button type="button" class="primary" onClick={() => location.reload()}>
      Reload
    </button>
  </>
);

/** Returns a function that makes a page of one of the module's exports. */
export function lazily<Name extends string>(load: () => Promise<Record<Name, View>>) {
  let loaded: Record<Name, View> | undefined;
  const preload = async () => {
    loaded ??= await load();
  };
  return (name: Name): View => {
    function LazyPage(props: RouteProps) {
      const [outcome, setOutcome] = useState<"loaded" | "failed">();
      const Loaded: View | undefined = loaded?.[name];
      useLayoutEffect(() => {
        if (Loaded) return;
        preload().then(
          () => setOutcome("loaded"),
          () => setOutcome("failed"),
        );
      }, []);
      if (Loaded) return <Loaded {...props} />;
      return outcome ? <LoadFailure /> : <Loading />;
    }
    return Object.assign(LazyPage, { preload });
  };
}
