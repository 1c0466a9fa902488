// The responses of the HTTP API, as api/openapi.yaml describes them, and types that all files use.

/**
 * A sequence of bytes with one character per byte. Keys have this type, so that they compare as in
 * the store.
 */
type Bytes = string;
type Children = import('preact').ComponentChildren;
type Params = Record<string, Bytes | number | boolean | Bytes[] | undefined>;
type Tone = 'good' | 'warn' | 'bad' | 'info' | 'plain';
type Format = 'json' | 'yaml' | 'text';

/** The same operation for a terminal. */
interface Equivalent { concord?: string; curl?: string }
/** A prefix or a single key. */
interface Scope { name: Bytes; prefix: boolean }
/** The keys that have changed. If all is true, other keys may also have changed. */
interface Changes { all: boolean; keys: Bytes[] }

interface Permission { access: 'read' | 'write' | 'readwrite'; key?: string; key_base64?: string; end?: string; end_base64?: string }
interface Self { auth_enabled: boolean; name: string; roles: string[]; permissions: Permission[] }
interface User { name: string; roles: string[]; no_password: boolean }
interface Role { name: string; permissions: Permission[] }
interface Token { id: string; name: string; roles: string[]; permissions: Permission[]; age_ms: number; left_ms: number | null;
  limits?: TokenLimits; last_used: string }
interface Reader { kind: string; name: string; access: Permission['access']; roles: string[] }

interface Status {
  cluster_id: string; asked: string; leader: string; term: number;
  health: { summary: string; next: string; notes: string[]; info_notes?: number;
    voters: number; voters_up: number; survives: number; unknown?: boolean; serving: boolean };
  alarms: Alarm[];
  members: Member[];
  zones?: { summary: string; list: { name: string; critical: boolean }[] };
  backups?: { destination: string; verified_age_ms: number; upload_age_ms: number; problem: string };
}
interface Identity { name: string; authorities?: string }
interface LoginPage { cluster: string; passwords: boolean; issuers?: string[] }
interface Alarm { member: string; type: string }
interface Member {
  id: string; name: string; learner: boolean; client_addrs: string[]; peer_addrs: string[];
  answered: boolean; connected: boolean; error?: string; silent_ms: number; lag_entries: number;
  unacknowledged?: boolean; fault?: string; copy?: { received_bytes: number; size_bytes: number };
  role?: string; revision?: number; version?: string; up_ms?: number;
  zone?: string; never_vote?: boolean; demoted?: boolean;
  disk?: { free_bytes: number };
  memory?: { state_bytes: number; resident_bytes: number; limit_bytes: number };
  load?: { keys: number; leases: number; watches: number; connections: number };
  wrong?: { reason: string; minor: boolean }[];
}
type Sample = Record<'age_ms' | 'reads_per_s' | 'writes_per_s' | 'read_p99_us' | 'write_p99_us' | 'state_bytes' | 'resident_bytes' |
  'log_bytes' | 'snapshot_bytes' | 'free_bytes' | 'failed_reads_per_s' | 'failed_writes_per_s', number>;

/** A key, or with prefix a level of a list. */
interface Item {
  key?: string; key_base64?: string; prefix?: string; prefix_base64?: string; value?: string; value_base64?: string;
  count?: number; value_bytes?: number; create_revision?: number; mod_revision?: number; version?: number; lease?: string; ttl_ms?: number;
  expires?: number;
}
interface KeyList { keys: Item[]; more?: boolean; hint?: string; skipped?: number; hidden?: number; revision: number }

interface Service {
  name: string; instances: Instance[] | null; mass_failure: boolean;
  invalid?: { key: string; reason: string }[]; stopped?: { id: string; reason: string }[]; crashed?: Instance[];
}
interface Instance {
  id: string; address: string; port: number; tags?: string[]; meta?: Record<string, string>; weight?: number;
  state: string; reason?: string; retained?: boolean; disabled?: boolean; since?: string; output?: string;
  /** The console sets these two fields for instances that are not registered at present. */
  crashed?: boolean; stopped?: boolean;
}
interface Check { url: string; interval?: string }
interface LockClient {
  name: string; held: boolean; mode: string; slots?: number; key: string; token: number; lease: string;
  started?: string; host?: string; address?: string; process?: string; pid?: number; value?: string; info?: { program?: unknown } | null;
}
type JobState = 'dead' | 'delayed' | 'running' | 'waiting';
interface Queue extends Record<JobState, number> {
  name: string; failed?: number; idle_workers?: number; waiting_since?: string; dead_since?: string;
}
interface Job {
  id: string; entry: string; state: JobState; attempts: number; delay_ms?: number; reason?: string;
  failed_at?: string; since?: string; worker?: string; data?: string; data_base64?: string; size: number;
}
interface Lease { id: string; ttl_ms: number; left_ms: number; key_count: number; keys: Item[]; internal?: boolean; creator?: string }
interface TokenLimits { rate: number; watches: number; leases: number; suspended: boolean }
interface Caller { name: string; requests_total: number; rejected_total: number; requests_per_s: number; rejected_per_s: number;
  streams: number; watches: number; leases: number; limits?: TokenLimits }

/** A key as the console has read it. The value is missing if it is too large to show. */
interface Entry { item: Item; value?: Bytes; size: number; readAt: number; cluster: string }
/** Unsaved text. base is the entry that the user has started from, or null for a new key. */
interface Draft {
  base: Entry | null; text: string; name?: string; ttl?: string; message?: string; conflicts?: number;
  /** The JSON in one line whose spacing the text gets when it is saved, unless indented is set. */
  form?: string; indented?: boolean;
  /** The key had a lease or a TTL, and no longer exists. */
  expired?: boolean;
  /** The text comes from the table of keys. */
  inPlace?: boolean;
}

interface Version { value?: string; value_base64?: string; size?: number; mod_revision: number; lease?: string }
interface KeyChange { key?: string; key_base64?: string; change: 'create' | 'update' | 'delete'; old?: Version; new?: Version;
  omitted?: string; class?: string; ttl_ms?: number; expired?: boolean;
  /** The console sets this field to the other key of a copy. */
  counterpart?: Item }
interface Author { user?: string; stated_name?: string; interface?: string; address?: string; message?: string; reverts?: number;
  restores?: number }
interface HistoryRecord { revision: number; time: string; author: Author; changes?: KeyChange[]; total: number }
interface Gap { text: string; reason: string }
interface OmittedKey { key?: string; key_base64?: string; reason: string }
interface HistoryPage { records: HistoryRecord[]; gaps: Gap[]; continue?: string; hidden?: number }
interface Difference { from: number; to: number; changes: KeyChange[]; unknown: OmittedKey[]; gaps: Gap[]; next?: string; hidden?: number }
interface UndoPlan {
  request: object; changes: KeyChange[]; keys: number; skipped: OmittedKey[]; skipped_keys: number; gaps: Gap[];
  transactions: number; refusal?: string; revisions: number[]; warning?: string; cautions?: string[];
}
