// The fields of snapshots, backups and the volume API's messages.

import type { NamedResource } from "../../lib/openstack";

/** A snapshot or a backup. */
export interface Copy extends NamedResource {
  status: string;
  size: number;
  created_at: string;
  volume_id: string;
  description: string | null;
  metadata: Record<string, string>;
  is_incremental?: boolean;
  fail_reason?: string | null;
  verified_at?: string | null;
}

export interface VolumeMessage {
  id: string;
  user_message: string;
  created_at: string;
}
