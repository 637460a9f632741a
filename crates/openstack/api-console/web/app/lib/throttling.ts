// The parts of `cell("status")` about throttled clients and the size of the store. No topic reports their changes.

export interface LimitedClient {
  limit: string;
  kind: "project" | "user" | "address" | "peer";
  id: string;
  name: string;
  domain: string;
  refused: number;
  delayed: number;
  longest_wait_us: number;
  since_us: number;
  last_us: number;
  processes: string[];
}

export interface Throttling {
  limited: LimitedClient[];
  store: {
    bytes: number;
    limit_bytes: number;
    full: boolean;
    low: boolean;
    largest: { kind: string; id: string; name: string; domain: string; records: number; bytes: number }[];
  } | null;
}
