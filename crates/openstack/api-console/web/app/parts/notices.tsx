// Notifications about the user's actions.

import { Shared, useShared } from "../lib/shared";

const SHOWN_MS = 5000;
const notice = new Shared<{ text: string; isBad: boolean } | undefined>(undefined);

/** Errors stay until they are dismissed. */
export function notify(text: string, isBad = false): void {
  if (!text) return;
  const result = { text, isBad };
  notice.value = result;
  if (!isBad) setTimeout(() => notice.value === result && dismiss(), SHOWN_MS);
}

function dismiss(): void {
  notice.value = undefined;
}

export function Notices() {
  const result = useShared(notice);
  return (
    <div class="notices" role="status">
      {result && (
        <p class={result.isBad ? "bad" : ""}>
          <bdi>{result.text}</bdi>
          <button type="button" class="quiet" onClick={dismiss}>
            Dismiss
          </button>
        </p>
      )}
    </div>
  );
}
