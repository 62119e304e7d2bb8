/** The JSON of the routes under `/api`, and what the page's modules share. */

export interface About {
  version: string;
  protocol: string;
  /** The protocols that sessions can choose. */
  protocols: string[];
  is_demo: boolean;
  local_nodes: number[];
}

/** The rows of one view of the schema `meridian`. */
export interface View<Row> {
  rows: Row[];
  is_truncated?: boolean;
  error?: string;
}
export interface NodeRow {
  node: number;
  region: string;
  sql_address: string | null;
  state: string;
}
export interface ClockRow {
  node: number;
  epsilon_ms: number;
  offset_ms: number | null;
}
export interface LinkRow {
  from_node: number;
  to_node: number;
  rtt_ms: number | null;
  loss: number;
  state: string;
}
export interface TabletRow {
  tablet: number;
  table_name: string | null;
  range_start: string;
  range_end: string;
  leader: number | null;
  replicas: string;
  read_only: string;
  size_bytes: number | null;
}

export interface Cluster {
  nodes: View<NodeRow>;
  clocks: View<ClockRow>;
  links: View<LinkRow>;

  sequencers: { leader: number | null; voters: number[] }[];
  safe_times: { node: number; lag_ms: number }[];
}

export interface Tablets {
  tablets: View<TabletRow>;
  /** Only the replicas that lag. */
  replicas: View<{ tablet: number; node: number; lag: number }>;
}

export interface TransactionRow {
  transaction: string;
  gateway: number;
  began: string;
  state: string;
  tablets: number;
  locks: number;
  waits_for: string | null;
}
export interface LockRow {
  transaction: string;
  table_name: string | null;
  range_start: string;
  range_end: string | null;
  mode: string;
  granted: boolean;
  waits_for: string | null;
}
export interface Locks {
  transactions: View<TransactionRow>;
  locks: View<LockRow>;
}

export interface StatementRow {
  query: string;
  calls: number;
  mean_exec_time: number;
  network_time: number;
  lock_wait_time: number;
  replication_time: number;
  commit_wait_time: number;
  epoch_wait_time: number;
  cross_region_round_trips: number;
}
export interface NodeStatements {
  node: number;
  region: string;
  statements: View<StatementRow>;
}

export interface Sample {
  time: number;
  commits_per_second: number;
  aborts_per_second: number;
  epsilon_ms: number | null;
  latency: { p50_ms: number; p95_ms: number; p99_ms: number; phases_ms: number[] } | null;
}
export interface Load {
  phases: string[];
  samples: Sample[];
}

export interface Executed {
  sql: string;
  notices: string[];
  error: string | null;
}
export interface PairCounts {
  protocol: string;
  pairs: number;
  reversed: number;
  seen: number;
  gaps_ms: number[];
}
export interface Demo {
  protocol: string;
  workload: string | null;
  is_running: boolean;
  error: string | null;
  pair_nodes: [number, number] | null;
  pairs: PairCounts[];
  log: Executed[];
}

/** A node's number or a region's name. */
export type Place = number | string;
export interface ClockChange {
  node: number;
  epsilon_ms?: number;
  offset_ms?: number;
}
export type Control =
  | { action: "start_workload"; workload: string }
  | { action: "set_protocol"; protocol: string }
  | { action: "set_clocks"; clocks: ClockChange[] }
  | { action: "set_latency"; a: Place; b: Place; rtt_ms: number }
  | { action: "partition"; a: Place; b: Place }
  | { action: "stop_node" | "start_node"; node: number }
  | { action: "stop_workload" | "reset_latency" | "heal" };

/** Times are nanoseconds since the transaction began. Lane 0 is the client. */
export interface Timeline {
  title: string;
  lanes: { name: string; interval: [number, number] }[];
  arrows: {
    from: number;
    to: number;
    sent: number;
    arrived: number;
    service: string;
    answers: boolean;
  }[];
  steps: { lane: number; at: number; what: string }[];
  phases: [string, number][];
  commit: number | null;
  ended: number;
}
export interface Traced {
  timeline: Timeline;
  coordinator: number | null;
}

/** The latest answer of each route that is polled. */
export interface State {
  cluster?: Cluster;
  tablets?: Tablets;
  locks?: Locks;
  statements?: NodeStatements[];
  load?: Load;
  demo?: Demo;
}
export type Route = keyof State;

export interface App {
  about: About;
  /** Sends a control, and refreshes the state. It never rejects: the log shows a failure. */
  control(control: Control): Promise<void>;
}

/** A part of the page. Its inputs are created once, so that an update keeps the focus. */
export interface Component {
  element: HTMLElement;
  update(state: State): void;
}
export interface Page extends Component {
  routes: Route[];
}
