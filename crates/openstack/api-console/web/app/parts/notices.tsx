// Notifications about the user's actions.

import type { ComponentChildren } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { Shared, useShared } from "../lib/shared";

const SHOWN_MS = 5000;
const ERRORS_MAX = 3;

interface Notice {
  /** A function receives the callback that dismisses the notice. */
  content: string | ((dismiss: () => void) => ComponentChildren);
  isBad: boolean;
}
const notices = new Shared<Notice[]>([]);

function dismiss(notice: Notice): void {
  notices.value = notices.value.filter((it) => it !== notice);
}

/** A success replaces the previous one. Errors stay until they are dismissed. */
export function notify(content: Notice["content"], isBad = false, shownMs = SHOWN_MS): void {
  if (!content) return;
  const notice = { content, isBad };
  notices.value = [...notices.value.filter((it) => it.isBad).slice(isBad ? 1 - ERRORS_MAX : 0), notice];
  if (!isBad) setTimeout(() => dismiss(notice), shownMs);
}

export function Notices() {
  useLayoutEffect(
    () => () => {
      notices.value = [];
    },
    [],
  );
  return (
    <div class="notices" role="status">
      {useShared(notices).map((it) => (
        <div key={it} class={it.isBad ? "bad" : "good"}>
          <div>{typeof it.content === "string" ? <bdi>{it.content}</bdi> : it.content(() => dismiss(it))}</div>
          {it.isBad && (
            <button type="button" class="quiet" onClick={() => dismiss(it)}>
              Dismiss
            </button>
          )}
        </div>
      ))}
    </div>
  );
}
