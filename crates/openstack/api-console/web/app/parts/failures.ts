// A request that the cell has accepted may fail later. Whoever made it in this tab is told.

import { accepted, compute, get } from "../lib/http";
import { type CellEvent, heard } from "../lib/live";
import type { Action } from "../lib/openstack";
import { plainly } from "../lib/words";
import { tell } from "./notices";

async function explain({ subject, data }: CellEvent): Promise<void> {
  const path = compute(`servers/${subject}/os-instance-actions/${data.request_id}`);
  const action = (await get<{ instanceAction: Action }>(path).catch(() => undefined))?.instanceAction;
  const why = data.fault ?? action?.events?.find((step) => step.details)?.details ?? action?.message;
  tell(`That has failed for ${data.name}${why ? `: ${plainly(why)}` : ""}. Its history shows at which step.`, true);
}

// The event may come before the answer to the request.
function look(): void {
  for (const event of heard.value.events) {
    if (event.type.endsWith(".error") && accepted.value.delete(event.data.request_id ?? "")) void explain(event);
  }
}

heard.listen(look);
accepted.listen(look);
