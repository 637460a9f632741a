// Pages whose code is loaded on demand.

import type { ComponentType } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import type { RouteProps } from "../lib/sections";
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
export function lazily<Name extends string>(load: () => Promise<Record<Name, ComponentType<RouteProps>>>) {
  let loaded: Record<Name, ComponentType<RouteProps>> | undefined;
  return (name: Name) => (props: RouteProps) => {
    const [outcome, setOutcome] = useState<"loaded" | "failed">();
    useLayoutEffect(() => {
      if (loaded) return;
      load().then(
        (module) => {
          loaded = module;
          setOutcome("loaded");
        },
        () => setOutcome("failed"),
      );
    }, []);
    const View: ComponentType<RouteProps> | undefined = loaded?.[name];
    if (View) return <View {...props} />;
    return outcome ? <LoadFailure /> : <Loading />;
  };
}
