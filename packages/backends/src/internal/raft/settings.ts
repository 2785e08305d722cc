/** The settings of a Raft store that an address or a configuration can give, and the options that they stand for. */
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { defaultLimits } from "@weft/raft/internal"
import type * as TcpTransport from "@weft/raft/TcpTransport"
import type * as RaftBackend from "../../RaftBackend.ts"
import * as Settings from "../../Settings.ts"
import { ownAddress, parseSeeds } from "./discovery.ts"

const { Count, Flag, Pem, Whole } = Settings
const Text = Schema.NonEmptyString

/** What `RaftBackend.Options` has under `tcp`. */
const tcpFields = {
  /** Address of this node, if it is not in `members`. Default: the first one of this machine, port 7000. */
  listen: Text,
  advertise: Text,
  password: Text,
  certificates: Schema.Struct({
    certificate: Pem,
    key: Pem,
    authority: Pem,
    ...Settings.optional({ serverName: Text, mutual: Flag })
  }),
  /** Finds the other nodes by multicast: `on`, a group such as `239.11.11.11:55300`, or all its options. */
  multicast: Schema.Union([Text, Settings.group({ group: Text, interface: Text, ttl: Whole })]),
  allowUnauthenticated: Flag,
  maxFrameBytes: Whole,
  maxQueueBytes: Whole,
  maxConnections: Whole
} satisfies Settings.FieldsFor<TcpTransport.Options>

const nodeFields = {
  members: Schema.Record(Schema.String, Schema.String),
  cluster: Text,
  /** Addresses of nodes of a running cluster, separated by commas. */
  join: Text,
  replaces: Text,
  observer: Flag,
  path: Text,
  consistency: Schema.Literals(["linearizable", "quorum", "all"]),
  failoverMillis: Whole,
  openMillis: Count,
  tickMillis: Whole,
  leaderWaitMillis: Count,
  founderWaitMillis: Count,
  leaseDriftBound: Settings.Amount,
  announceCommits: Flag,
  limits: Settings.StoreLimits,
  raftLimits: Settings.groupOf(defaultLimits, Count)
} satisfies Settings.FieldsFor<RaftBackend.Options, "id" | "tcp" | "transport">

/** Settings of the store `raft`: one node of a cluster. `RaftBackend.Options` says what each means. */
export const RaftSettings = Schema.Struct({ id: Text, ...Settings.optional({ ...nodeFields, ...tcpFields }) })

/** Decodes `%40` and the like, as in every URL. Other strings with a `%` mean what they say. */
const decodeText = (text: string): string =>
  Result.getOrElse(
    Result.try(() => decodeURIComponent(text)),
    () => text
  )

/**
 * Reads `//:password@a=host:7000,b=host:7000,c=host:7000?id=a&path=a.raft` for a node of a new cluster, and
 * `//:password@?id=d&path=d.raft&listen=host:7000&join=host:7000` for one that joins.
 */
export const raftFromText = (text: string): unknown => {
  const [, password, nodes, query] = /^(?:\/\/)?(?::([^?]*)@)?([^?]*)(?:\?(.*))?$/s.exec(text) ?? []
  return {
    ...Settings.fromQuery(query),
    ...(nodes && { members: Object.fromEntries(nodes.split(",").map((node) => node.split("=", 2))) }),
    ...(password !== undefined && { password: decodeText(password) })
  }
}

export const raftOptions = (given: typeof RaftSettings.Type): RaftBackend.Options => {
  const { certificates, join, listen, multicast, password, ...rest } = given
  const joins = join !== undefined || (multicast !== undefined && rest.members === undefined)
  const entries = Object.entries(rest)
  return {
    id: rest.id,
    ...Object.fromEntries(entries.filter(([name]) => name in nodeFields)),
    ...(join !== undefined && { join: parseSeeds(join) }),
    tcp: {
      ...((joins || listen !== undefined) && ownAddress(listen)),
      ...Object.fromEntries(entries.filter(([name]) => name in tcpFields)),
      ...(multicast !== undefined && {
        multicast: multicast === "on" ? {} : typeof multicast === "string" ? { group: multicast } : multicast
      }),
      ...(password !== undefined && { password: Redacted.make(password) }),
      ...(certificates && { certificates: { ...certificates, key: Redacted.make(certificates.key) } })
    }
  }
}
