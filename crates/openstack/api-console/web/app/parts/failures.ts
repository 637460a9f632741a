// Notifies the user when an accepted request from this tab fails later.

import { formatReason } from "../lib/format";
import { accepted, compute, get } from "../lib/http";
import { type CellEvent, eventLog } from "../lib/live";
import type { Action } from "../lib/openstack";
import { notify } from "./notices";

async function explain({ subject, data }: CellEvent): Promise<void> {
  const path = compute(`servers/${subject}/os-instance-actions/${data.request_id}`);
  const action = (await get<{ instanceAction: Action }>(path).catch(() => undefined))?.instanceAction;
  const why = data.fault ?? action?.events?.find((step) => step.details)?.details ?? action?.message;
  notify(
    `A request failed for ${data.name}${why ? `: ${formatReason(why)}` : ""}. The server's history shows the failed step.`,
    true,
  );
}

// The event may arrive before the response.
function notifyFailures(): void {
  for (const event of eventLog.value.events) {
    if (event.type.endsWith(".error") && accepted.value.delete(event.data.request_id ?? "")) void explain(event);
  }
}

eventLog.listen(notifyFailures);
accepted.listen(notifyFailures);
