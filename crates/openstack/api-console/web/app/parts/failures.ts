// Notifies the user when an accepted request from this tab fails later.

import { formatReason } from "../lib/format";
import { accepted, compute, get, pause, volume } from "../lib/http";
import { type Kind, linkTo } from "../lib/kinds";
import { type CellEvent, changes, eventLog } from "../lib/live";
import { rememberNames } from "../lib/names";
import type { Action } from "../lib/openstack";
import { failure } from "./fixes";
import { notifyError } from "./jobs";

/** The volume API's messages are checked for this long after a request, and at most this often. */
const VOLUME_WATCH_MS = 3_600_000;
const VOLUME_CHECK_MS = 2000;

function report(kind: Kind, id: string, reason: string | null | undefined, page: string | undefined): void {
  const text = `A request failed for ${kind} ${id}${reason ? `: ${formatReason(reason)}` : ""}.`;
  const error = failure(text, page && { label: "Show details", to: page, anyRole: true });
  notifyError(Object.assign(error, { resource: id }));
}

async function explain({ subject, data }: CellEvent): Promise<void> {
  if (data.name) rememberNames("server", [{ id: subject, name: data.name }]);
  const path = compute(`servers/${subject}/os-instance-actions/${data.request_id}`);
  const action = (await get<{ instanceAction: Action }>(path).catch(() => undefined))?.instanceAction;
  const reason = data.fault ?? action?.events?.find((step) => step.details)?.details ?? action?.message;
  report("server", subject, reason, `/servers/${subject}/history?request=${data.request_id}`);
}

// The event may arrive before the response.
function checkServers(): void {
  for (const event of eventLog.value.events) {
    if (event.type.endsWith(".error") && accepted.value.delete(event.data.request_id ?? "")) void explain(event);
  }
}

interface VolumeMessage {
  request_id: string | null;
  resource_type: string;
  resource_uuid: string;
  user_message: string;
}

let isCheckDue = false;

/** Volumes, snapshots and backups have no error events: their API stores a message instead. */
async function checkVolumes(): Promise<void> {
  const isRecent = ({ path, at }: { path: string; at: number }) =>
    path.startsWith(volume("")) && at > Date.now() - VOLUME_WATCH_MS;
  if (isCheckDue || ![...accepted.value.values()].some(isRecent)) return;
  isCheckDue = true;
  await pause(VOLUME_CHECK_MS);
  isCheckDue = false;
  const found = await get<{ messages: VolumeMessage[] }>(volume("messages", { limit: 50 })).catch(() => undefined);
  for (const { request_id, resource_type, resource_uuid: id, user_message } of found?.messages ?? []) {
    const kind = (resource_type.toLowerCase().match(/snapshot|backup/)?.[0] ?? "volume") as Kind;
    if (request_id && accepted.value.delete(request_id)) report(kind, id, user_message, linkTo(kind, id));
  }
}

eventLog.listen(checkServers);
accepted.listen(checkServers);
accepted.listen(checkVolumes);
changes.listen(() => changes.value.includes("volume") && checkVolumes());
