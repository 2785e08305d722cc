/**
 * Notifies other processes of this process's commits, by PostgreSQL's `NOTIFY`. `Notifier.ts` receives these
 * notifications. Any role may listen, so each has only a version and a *tag*, a hash of its store and channel (`tags.ts`).
 *
 * `NOTIFY` within a commit would make all such commits of the server sync one by one. So it is a statement of its own,
 * which is normally sent after the response to the commit.
 *
 * There is a shortcut for a process that has sent no notification lately. It pipelines the statement right *behind* its
 * commit, on the same connection, without waiting for the response. The server runs it as soon as the commit is
 * durable, so another process wakes after two round trips instead of three. That statement has to guess the changed
 * channels from the writes. Channels that it has missed are announced after the response.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type { CommitRequest, Write } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import { type Channel, channelsOf } from "@weft/domain/core/keys/Channels"
import type { Key } from "@weft/domain/core/keys/Key"
import { type Behind, type Server, withRealClock } from "./connections/Server.ts"
import { quoted } from "./sql/schemaSql.ts"
import { channelTagOf, listenNameOf, tagOf } from "./tags.ts"

export interface Announcer {
  /**
   * Announces soon that a store has reached a version, to the processes that listen to one of these channels. With
   * `"all"`, every listening process is notified.
   */
  readonly announce: (namespace: string, version: Version, channels: Iterable<Channel> | "all") => void
  /**
   * Returns the statement to pipeline behind a commit, if this process has sent no notification lately. The caller must
   * still call `announce` after the response.
   */
  readonly behind: (namespace: string, requests: ReadonlyArray<CommitRequest>) => Behind | undefined
}

/**
 * Minimum time between two notifications of a process, in milliseconds. The first after a quiet time goes out
 * immediately.
 */
const announceMillis = 5

/**
 * The maximum number of notifications in one statement. The server compares each with all earlier ones, so many would
 * be slow.
 */
const maxPerStatement = 1000

/** A batch with more writes gets no statement behind it. It is announced after its response, which names its keys. */
const maxPipelinedWrites = 256

const notifySql = "select count(pg_notify(name, payload))::int from unnest($1::text[], $2::text[]) n(name, payload)"

/** Announces the durable version of a store, and returns it. */
const notifyBehindSql = (schema: string): string => `select count(pg_notify(name, tag || ':' || version::bigint))::int,
  max(version) as version
from unnest(${quoted(schema)}.read_versions(array[$1::text])) v(version), unnest($2::text[], $3::text[]) n(name, tag)
where version is not null`

/** Returns keys that stand for the channels that a write probably changes. Only the server knows the exact keys. */
const likelyKeysOf = (write: Write): ReadonlyArray<Key> => {
  if ("key" in write) return [write.key]
  if (write._tag === "Append") return [write.prefix + write.suffix]
  if (write._tag === "DeleteRange") return [write.start]
  return write.to === undefined ? [write.from] : [write.from, write.to + write.suffix]
}

interface Announcement {
  readonly namespace: string
  readonly channel: Channel | undefined
  readonly version: Version
}

const idOf = (namespace: string, channel: Channel | undefined): string =>
  `${namespace.length}:${namespace}${channel === undefined ? "" : `:${channel}`}`

/** Collects what is to be announced, and sends it in at most one statement per `announceMillis`. */
class Outbox implements Announcer {
  /** The last version of each store and channel, by `idOf`. */
  private readonly pending = new Map<string, Announcement>()
  private readonly hasPending = Latch.makeUnsafe()
  /** What the last statement behind a commit has announced. */
  private sentBehind: { readonly ids: ReadonlySet<string>; readonly version: Version } = { ids: new Set(), version: -1 }
  /** Closed while a statement that was sent behind a commit has no response yet. */
  private readonly isAcknowledged = Latch.makeUnsafe(true)
  private lastSentMillis = -Infinity
  private readonly server: Server
  private readonly schema: string

  constructor(server: Server, schema: string) {
    this.server = server
    this.schema = schema
  }

  readonly announce: Announcer["announce"] = (namespace, version, channels) => {
    const { pending, sentBehind } = this
    for (const channel of channels === "all" ? [undefined] : channels) {
      const id = idOf(namespace, channel)
      if (version <= sentBehind.version && sentBehind.ids.has(id)) continue
      if (version > (pending.get(id)?.version ?? -1)) pending.set(id, { namespace, channel, version })
    }
    if (pending.size > 0) this.hasPending.openUnsafe()
  }

  readonly behind: Announcer["behind"] = (namespace, requests) => {
    const { isAcknowledged, pending, schema } = this
    if (pending.size > 0 || performance.now() - this.lastSentMillis < announceMillis) return undefined
    const count = requests.reduce((sum, { writes }) => sum + writes.length, 0)
    if (count === 0 || count > maxPipelinedWrites) return undefined
    this.lastSentMillis = performance.now()
    const channels = [...new Set(requests.flatMap(({ writes }) => writes.flatMap(likelyKeysOf)).flatMap(channelsOf))]
    const tags = channels.map((channel) => channelTagOf(namespace, channel))
    const names = tags.map((tag) => listenNameOf(schema, tag))
    const ids = new Set(channels.map((channel) => idOf(namespace, channel)))
    return (query) => {
      isAcknowledged.closeUnsafe()
      const sent = Effect.map(query(notifyBehindSql(schema), [namespace, names, tags]), ({ rows }) => {
        const version = Number(rows[0]!["version"] ?? -1)
        this.sentBehind = { ids, version }
        for (const id of ids) if ((pending.get(id)?.version ?? Infinity) <= version) pending.delete(id)
      })
      return Effect.ensuring(Effect.ignore(sent), isAcknowledged.open)
    }
  }

  /**
   * Sends up to `maxPerStatement` of the pending announcements in one statement. A failure is ignored, because the
   * other processes also poll (`Notifier.ts`).
   */
  readonly sendPending: Effect.Effect<void> = Effect.suspend(() => {
    const { hasPending, pending, schema } = this
    const announced = [...pending].slice(0, maxPerStatement)
    if (announced.length === 0) {
      hasPending.closeUnsafe()
      return Effect.void
    }
    this.lastSentMillis = performance.now()
    const [names, payloads]: [Array<string>, Array<string>] = [[], []]
    for (const [, { channel, namespace, version }] of announced) {
      const tag = channel === undefined ? tagOf(namespace) : channelTagOf(namespace, channel)
      names.push(channel === undefined ? schema : listenNameOf(schema, tag))
      payloads.push(`${tag}:${version}`)
    }
    return Effect.map(Effect.ignore(this.server.query(notifySql, [names, payloads])), () => {
      for (const [id, entry] of announced) {
        // If a newer version for this channel came in meanwhile, it stays pending. It moves to the end of the map, so
        // that busy channels don't keep the others waiting.
        const newest = pending.get(id) ?? entry
        pending.delete(id)
        if (newest !== entry) pending.set(id, newest)
      }
      if (pending.size === 0) hasPending.closeUnsafe()
    })
  })

  /**
   * Waits for pending announcements, and sends them. It first waits briefly for a statement that was sent behind a
   * commit. That response comes just after the commit's, and mostly leaves nothing to send.
   */
  readonly sendSoon: Effect.Effect<void> = this.hasPending.await.pipe(
    Effect.flatMap(() =>
      this.isAcknowledged.isOpen() ? Effect.void : Effect.timeoutOption(this.isAcknowledged.await, announceMillis)
    ),
    Effect.flatMap(() =>
      this.pending.size === 0 ? this.sendPending : Effect.andThen(this.sendPending, Effect.sleep(announceMillis))
    )
  )
}

/** Starts the fiber that sends notifications. When the scope closes, it sends the rest, but waits at most a second. */
export const makeAnnouncer = Effect.fnUntraced(function* (server: Server, schema: string) {
  const outbox = new Outbox(server, schema)
  yield* Effect.addFinalizer(() => withRealClock(Effect.timeoutOption(Effect.interruptible(outbox.sendPending), 1000)))
  yield* Effect.forkScoped(withRealClock(Effect.forever(outbox.sendSoon)))
  const announcer: Announcer = outbox
  return announcer
})
