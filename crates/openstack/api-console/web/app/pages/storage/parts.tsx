// The columns and facts that volumes, snapshots, backups and images share.

import { gib } from "../../lib/format";
import { ownerOf } from "../../lib/kinds";
import { isOperator } from "../../lib/session";
import type { Column } from "../../parts/table";
import { Ago, Name } from "../../parts/values";

export const SIZE: Column<{ size: number }> = {
  name: "Size",
  kind: "number",
  sort: "size",
  cell: (it) => gib(it.size),
};

export const commonFacts = (it: { id: string; created_at: string; description?: string | null }) => ({
  Description: it.description && <bdi>{it.description}</bdi>,
  Project: isOperator() && <Name kind="project" id={ownerOf(it)} />,
  Created: <Ago at={it.created_at} />,
  History: <a href={`/audit?resource=${it.id}`}>Audit log</a>,
  ID: <code>{it.id}</code>,
});
