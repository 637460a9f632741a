// The audit log. For a tenant, the fields about processes and about actors outside its project are empty.

export interface AuditEntry {
  id: string;
  /** RFC 3339, in UTC. */
  time: string;
  actor: {
    type: "user" | "operator" | "process" | "anonymous";
    id: string;
    name: string;
    domain: string;
    project_id: string;
    project_name: string;
    credential: string;
    /** Of an operator on a control host. */
    unix_user?: string;
  };
  client: string;
  process: string;
  request_id: string;
  action: string;
  resources: { type: string; id: string; name: string; project_id: string; detail: string }[];
  outcome: "success" | "denied" | "failure" | "unknown";
  reason: string;
  count: number;
  operation: string | null;
}

/** An operation in the history. */
export interface EndedOperation extends Pick<AuditEntry, "id" | "actor" | "resources" | "request_id" | "reason"> {
  kind: string;
  /** The request that a workflow with several purposes has served, such as `reboot`. */
  variant: string;
  started: string;
  ended: string;
  seconds: number;
  outcome: AuditEntry["outcome"] | "cancelled";
  trigger: string;
  coordinator: string;
}

/** `cell("audit-log" or "history", { resource, user, project, action, outcome, since, until, marker, limit })` */
export interface LogPage<T> {
  entries: T[];
  next_marker: string;
  warnings: string[];
}

/** Tenants are notified of the first, and operators of the second. */
export const AUDIT_TOPICS = ["audit log entry", "audit log head"];
