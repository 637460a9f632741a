// The condition of the stored data of server backups and volume backups.

import type { Image } from "../../lib/openstack";
import { STATUS } from "../../parts/columns";
import type { Column } from "../../parts/table";
import { Ago, State } from "../../parts/values";
import type { Copy } from "./types";

type Backup = Pick<Image, "status" | "os_glance_damaged" | "os_glance_verified_at"> &
  Pick<Copy, "fail_reason" | "verified_at">;

/** A volume backup whose creation failed has a reason too, but is not available. */
export const isDamaged = (it: Backup) =>
  it.os_glance_damaged === "true" || (it.status === "available" && Boolean(it.fail_reason));

export const statusOrDamage = (it: Backup) =>
  isDamaged(it) ? <State state="damaged" tone="bad" /> : <State state={it.status} />;

export function lastVerified(it: Backup) {
  if (isDamaged(it)) return "Failed";
  const at = it.os_glance_verified_at ?? it.verified_at;
  return at ? <Ago at={at} /> : "Not yet";
}

export const STATUS_OR_DAMAGE: Column<Backup> = { ...STATUS, cell: statusOrDamage };

export const LAST_VERIFIED: Column<Backup> = { name: "Last verified", kind: "wider", cell: lastVerified };

export const DamageNote = () => (
  <p class="note bad">This backup cannot be restored: its stored data is missing or damaged. Use another backup.</p>
);
