// What has come of something that the person did.

import { Shared, useShared } from "../lib/shared";

const SHOWN_MS = 5000;
const notice = new Shared<{ text: string; isBad: boolean } | undefined>(undefined);

/** Bad news stays until it is dismissed. */
export function tell(text: string, isBad = false): void {
  if (!text) return;
  const told = { text, isBad };
  notice.value = told;
  if (!isBad) setTimeout(() => notice.value === told && dismiss(), SHOWN_MS);
}

function dismiss(): void {
  notice.value = undefined;
}

export function Notices() {
  const told = useShared(notice);
  return (
    <div class="notices" role="status">
      {told && (
        <p class={told.isBad ? "bad" : ""}>
          <bdi>{told.text}</bdi>
          <button type="button" class="quiet" onClick={dismiss}>
            Dismiss
          </button>
        </p>
      )}
    </div>
  );
}
