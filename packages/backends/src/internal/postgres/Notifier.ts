/**
 * Tells the processes of one schema about each other's commits, with one connection for all its stores.
 *
 * A notification is only a hint to read the log. It is a statement of its own after the commit, because `NOTIFY` within a
 * commit makes all such commits of the server sync one by one. So a process can die between the two, and a poll finds
 * what was not announced. Behind a pooler, which drops notifications, there is only the poll.
 */
import { createHash } from "node:crypto"
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import * as Queue from "effect/Queue"
import * as RcRef from "effect/RcRef"
import type * as Scope from "effect/Scope"
import type { SqlError } from "effect/sql/SqlError"
import type { Version } from "@weft/domain/core/commits/Version"
import { callFailed } from "./postgresError.ts"
import { quoted } from "./schemaSql.ts"
import { type Server, withRealClock } from "./Server.ts"

export interface Options {
  readonly server: Server
  readonly schema: string
  /** How to connect for `LISTEN`. `undefined`: only poll. */
  readonly listenConfig: PgConnection.Config | undefined
  readonly pollMillis: number
}

/** Someone who waits for the commits of a store. */
export interface Watcher {
  readonly namespace: string
  /** The version that it has reached. */
  readonly version: () => Version
  readonly wake: () => void
}

export interface Notifier {
  /** Tells the other processes soon that a store has reached a version. */
  readonly announce: (namespace: string, version: Version) => void
  /** Wakes the watcher whenever its store may have another version, until the scope closes. */
  readonly watch: (watcher: Watcher) => Effect.Effect<void, never, Scope.Scope>
}

/** Time between polls while notifications arrive, in milliseconds. */
const listeningPollMillis = 3000

/** A poll of many stores waits at least so long for each of them, in milliseconds. */
const pollMillisPerStore = 0.5

/** Least time between two notifications of a process, in milliseconds. The first after a quiet time goes out at once. */
const announceMillis = 5

/** The same while nobody listens, when a notification is only a cost. */
const unheardAnnounceMillis = 100

/** The `application_name` of a listening connection. All users of the server can see it. */
const listenerName = "weft listener"

/** How long a process assumes that a listener is still there, in milliseconds. The question costs more than to notify. */
const heardMillis = 1000

const notifySql = "select true as is_heard from pg_notify($1, $2)"
const notifyAndAskSql = `select exists (
  select from pg_stat_get_activity(null) where application_name = '${listenerName}'
) as is_heard from pg_notify($1, $2)`

/** Stores in one notification, whose payload must stay below 8,000 bytes. */
const maxAnnounced = 250

/** How long the listening connection stays after the last watcher, and how long after a failure it comes back. */
const lingerMillis = 10_000
const reconnectMillis = 1000

/** A short name of a store. Each user of the database may listen, and should not learn the names of tenants. */
const tagOf = (namespace: string): string => createHash("sha256").update(namespace).digest("base64url").slice(0, 8)

class Watchers {
  readonly byTag = new Map<string, Set<Watcher>>()
  isListening = false
  /** Ends the wait for the next poll. */
  readonly pollNow = Latch.makeUnsafe()

  add(watcher: Watcher): () => void {
    const tag = tagOf(watcher.namespace)
    const sameTag = this.byTag.get(tag) ?? new Set()
    this.byTag.set(tag, sameTag.add(watcher))
    return () => {
      if (sameTag.delete(watcher) && sameTag.size === 0) this.byTag.delete(tag)
    }
  }

  /** The payload is `tag:version`, for several stores with spaces between them. */
  notify(payload: string): void {
    for (const part of payload.split(" ")) {
      const [tag = "", version] = part.split(":")
      for (const watcher of this.byTag.get(tag) ?? []) if (Number(version) > watcher.version()) watcher.wake()
    }
  }

  setListening(isListening: boolean): void {
    if (isListening !== this.isListening) this.pollNow.openUnsafe()
    this.isListening = isListening
  }
}

const listen = ({ schema, server }: Options, config: PgConnection.Config, watchers: Watchers) => {
  let hasWarned = false
  const receive = Effect.gen(function* () {
    const connection = yield* server.connect({ ...config, applicationName: listenerName })
    const notifications = yield* connection.listen(schema)
    watchers.setListening(true)
    hasWarned = false
    return yield* Effect.forever(Effect.map(Queue.take(notifications), ({ payload }) => watchers.notify(payload)))
  })
  const onFailure = Effect.fnUntraced(function* (error: SqlError) {
    const { message } = callFailed(error, false)
    // A connection that breaks is only news if it does not come back.
    if (!watchers.isListening && !hasWarned) {
      hasWarned = true
      yield* Effect.logWarning(`The stores of schema "${schema}" can't listen for commits, so they poll: ${message}`)
    }
    watchers.setListening(false)
    yield* Effect.sleep(reconnectMillis)
  })
  return Effect.ensuring(
    Effect.forever(Effect.catch(Effect.scoped(receive), onFailure)),
    Effect.sync(() => watchers.setListening(false))
  )
}

const poll = Effect.fnUntraced(function* ({ pollMillis, schema, server }: Options, watchers: Watchers) {
  const waitMillis = Math.max(
    pollMillis,
    watchers.isListening ? listeningPollMillis : 0,
    watchers.byTag.size * pollMillisPerStore
  )
  yield* Effect.timeoutOption(watchers.pollNow.await, waitMillis)
  watchers.pollNow.closeUnsafe()
  const all = [...watchers.byTag.values()].flatMap((sameTag) => [...sameTag])
  if (all.length === 0) return
  const versions = yield* server
    .query<{ readonly versions: ReadonlyArray<Version | null> }>(
      `select ${quoted(schema)}.read_versions($1) as versions`,
      [all.map(({ namespace }) => namespace)]
    )
    // Each watcher then reads by itself, and reports the error.
    .pipe(Effect.match({ onSuccess: ({ rows }) => rows[0]!.versions, onFailure: () => [] }))
  all.forEach((watcher, i) => versions[i] !== watcher.version() && watcher.wake())
})

/** Returns `announce`. What is not sent when the scope closes is sent then, unless the server is slow. */
const makeAnnouncer = Effect.fnUntraced(function* ({ schema, server }: Options) {
  const pending = new Map<string, Version>()
  const hasPending = Latch.makeUnsafe()
  let heardUntilMillis = 0
  let waitMillis = announceMillis
  const sendPending = Effect.suspend(() => {
    const announced = [...pending].slice(0, maxAnnounced)
    if (announced.length === 0) return hasPending.close
    const payload = announced.map(([namespace, version]) => `${tagOf(namespace)}:${version}`).join(" ")
    const sql = performance.now() < heardUntilMillis ? notifySql : notifyAndAskSql
    return Effect.map(Effect.option(server.query<{ readonly is_heard: boolean }>(sql, [schema, payload])), (sent) => {
      const isHeard = Option.exists(sent, ({ rows }) => rows[0]!.is_heard)
      if (isHeard && sql === notifyAndAskSql) heardUntilMillis = performance.now() + heardMillis
      waitMillis = isHeard ? announceMillis : unheardAnnounceMillis
      for (const [namespace, version] of announced) if (pending.get(namespace) === version) pending.delete(namespace)
      if (pending.size === 0) hasPending.closeUnsafe()
    })
  })
  yield* Effect.addFinalizer(() => withRealClock(Effect.timeoutOption(Effect.interruptible(sendPending), 1000)))
  const sendSoon = Effect.flatMap(hasPending.whenOpen(sendPending), () => Effect.sleep(waitMillis))
  yield* Effect.forkScoped(withRealClock(Effect.forever(sendSoon)))
  return (namespace: string, version: Version): void => {
    pending.set(namespace, version)
    hasPending.openUnsafe()
  }
})

/** Sends nothing while nobody commits or watches. */
export const make = Effect.fnUntraced(function* (options: Options): Effect.fn.Return<Notifier, never, Scope.Scope> {
  const { listenConfig } = options
  const watchers = new Watchers()
  const start = Effect.gen(function* () {
    if (listenConfig !== undefined) yield* Effect.forkScoped(listen(options, listenConfig, watchers))
    yield* Effect.forkScoped(Effect.forever(poll(options, watchers)))
  })
  const running = yield* withRealClock(RcRef.make({ acquire: withRealClock(start), idleTimeToLive: lingerMillis }))
  return {
    announce: yield* makeAnnouncer(options),
    watch: (watcher) =>
      Effect.acquireRelease(
        Effect.sync(() => watchers.add(watcher)),
        Effect.sync
      ).pipe(Effect.andThen(withRealClock(RcRef.get(running))))
  }
})
