// The messages that the pages use, in the JSON form that api.js describes.

/** A key or a value, with one character for each byte. See text.js. */
type Bytes = string;
type Base64 = string;
/** Anything that `h` and `fill` accept as children. */
type Content = Node | string | false | undefined | Content[];
type Syntax = "Text" | "JSON" | "YAML" | "Escaped bytes";

interface Session {
  user?: string;
  is_admin?: boolean;
  console_writes?: boolean;
}

/** A deletion has no version. */
interface KeyValue {
  key: Base64;
  value?: Base64;
  create_revision?: string;
  mod_revision: string;
  version?: string;
  lease?: string;
}

/** A folder has a count. */
interface BrowseEntry {
  key: Base64;
  count?: string;
  mod_revision?: string;
  bytes?: string;
  is_estimate?: boolean;
}

interface Permission {
  permType?: "READ" | "WRITE" | "READWRITE";
  key?: Base64;
  range_end?: Base64;
}

/** The responses that the pages read, by method. */
interface LimitRule {
  kind: string;
  client?: string;
  prefix?: Base64;
  limit?: string;
  only_warns?: boolean;
  expires_unix_millis?: string;
}

interface TrafficRow {
  client?: string;
  address?: string;
  method?: string;
  prefix?: Base64;
  requests?: string;
  errors?: string;
  received_bytes?: string;
  sent_bytes?: string;
  micros?: string;
  slowest_micros?: string;
  waiting?: string;
}

interface Traffic {
  window_millis?: string;
  flows?: TrafficRow[];
  clients?: TrafficRow[];
  methods?: TrafficRow[];
  prefixes?: TrafficRow[];
  total?: TrafficRow;
  keys?: { key: Base64; requests: string }[];
  silent_members?: string[];
}

interface Responses {
  Browse: { revision: string; count?: string; entries?: BrowseEntry[]; next?: Base64 };
  History: { changes?: KeyValue[]; more?: boolean };
  LeaseGrant: { ID: string };
  LeaseKeepAlive: { TTL?: string };
  LeaseLeases: { leases?: { ID: string }[] };
  LeaseTimeToLive: { TTL?: string; grantedTTL?: string; keys?: Base64[] };
  Limits: { rules?: LimitRule[]; sizes?: { prefix: Base64; keys?: string; bytes?: string }[]; unix_millis: string };
  RangeStream: { range_response: { header?: { revision: string }; kvs?: KeyValue[]; count?: string } };
  RoleGet: { perm?: Permission[] };
  RoleList: { roles?: string[] };
  Search: { keys?: Base64[]; examined?: string; count?: string; next?: Base64 };
  Session: Session;
  Traffic: Traffic;
  Txn: { header: { revision: string }; succeeded?: boolean; responses: { response_range: { kvs?: KeyValue[] }; response_txn: { succeeded?: boolean } }[] };
  UserGet: { roles?: string[] };
  UserList: { users?: string[] };
  Watch: { canceled?: boolean; cancel_reason?: string; compact_revision?: string; fragment?: boolean; events?: { kv: KeyValue; prev_kv?: KeyValue }[] };
  [method: string]: unknown;
}

type Page = (argument: Bytes, session: Session, signal: AbortSignal) => Promise<Content>;

// The globals of the scripts in vendor/. The types of Prism declare their own.
declare const Diff: typeof import("diff");
declare const jsyaml: typeof import("js-yaml");
