// The fields of coordinator responses that pages use. The messages are defined in proto/mainstay/operator.

import type { LimitedClient } from "./throttling";

export interface Status {
  cell: string;
  release: string;
  servers: number;
  nodes: number;
  nodes_up: number;
  works: number;
  works_failing: number;
  troubles: string[];
  problems: CellProblem[];
  /** The problems that need no action, with equal ones merged. */
  notices: { kind: string; message: string }[];
  offsite_copy_us: number | null;
  servers_down: number;
  forecast: ForecastSummary | null;
  limited: LimitedClient[];
  processes: CellProcess[];
  etcd_members: EtcdMember[];
  certificates: Certificate[];
  last_audit: { at_us: number; found: number; silent: number; findings: Finding[] } | null;
}

export interface CellProcess {
  identity: string;
  roles: string[];
  up: boolean;
  serving: boolean;
  status: string;
  release: string;
  /** 0: its host has taken no backup, or does not answer. */
  last_backup_us: number;
}

export interface EtcdMember {
  name: string;
  address: string;
  responds: boolean;
  healthy: boolean;
  leader: boolean;
  learner: boolean;
  version: string;
  size_bytes: number;
  alarms: string[];
  error: string;
}

export interface Certificate {
  purpose: string;
  holder: string;
  expires_us: number;
}

/** Only the problems that affect a tenant's resource have a cause. Their subject is its id. */
export interface CellProblem {
  kind: string;
  severity: string;
  subject: string;
  message: string;
  name: string;
  project: string;
  since_us: number;
  cause: string;
  fix: string;
}

export interface ForecastSummary {
  servers: number;
  recovered: number;
  spare_nodes: string[];
  is_outdated: boolean;
  age_seconds: number;
}

export interface Finding {
  about: string;
  text: string;
  next: string;
}

export interface CellNode {
  name: string;
  up: boolean;
  status: string;
  zone: string;
  disabled: string;
  endpoint: string;
  hypervisor: string;
  release: string;
  evidence: string;
  since_us: number;
  refused: string;
  self_check_failure: string;
  unknown_guests: string[];
  servers: number;
  amounts: { class: string; used: number; capacity: number }[];
}

export interface Operation {
  id: string;
  kind: string;
  subject: string;
  owner: string;
  accepted_us: number;
  request_id: string;
  step: string;
  undoing: boolean;
  failures: number;
  error: string;
  abort: string;
  waiting: boolean;
  queued: boolean;
  taken_from: string;
}

export interface JournalLine {
  number: number;
  event: string;
  step: number;
  step_name: string;
  at_us: number;
  reason: string;
}

export interface Span {
  id: number;
  parent: number;
  trace: number[];
  name: string;
  process: string;
  start_us: number;
  took_us: number;
  error: string;
}

export interface Trace {
  spans: Span[];
  silent: string[];
  actions: {
    server: string;
    action: string;
    message: string;
    steps: { name: string; start_us: number; took_us: number; error: string; undo: boolean }[];
  }[];
}

export interface HostRefusal {
  reason: string;
  count: number;
  hosts: string[];
}

export interface Candidate {
  host: string;
  total: number;
  scores: { weigher: string; weight: number; score: number }[];
}

export interface Why {
  node: string;
  hints: string[];
  required_traits: string[];
  forbidden_traits: string[];
  decisions: { at_us: number; policy: string; weighed: number; candidates: Candidate[]; refusals: HostRefusal[] }[];
}

export interface WhyNot {
  judgement: { against: string[]; candidate: Candidate | null; better: Candidate[] };
}

export interface Fit {
  fit: number;
  placed: Record<string, number>;
  refusals: HostRefusal[];
}

export interface Reach {
  from: { name: string };
  to: { name: string };
  traffic: string;
  tries: { source: string; target: string; reached: boolean; because: string[] }[];
  hosts: string[];
}

/** The change topics that affect the status and the nodes. */
export const NODE_TOPICS = ["liveness", "node", "fence", "claim of capacity", "resource provider"];
export const OPERATION_TOPICS = ["operation", "journal entry", "liveness"];
