/**
 * Notifies the processes of one schema of each other's commits by `LISTEN`, with one connection for all its stores.
 *
 * A notification is only a hint to read the log. It is a statement of its own after the commit (`Announcer.ts`). So a
 * process can die between the two, and a poll finds what was not announced. Behind a pooler, which misdelivers
 * notifications, there is only the poll. A commit that finds no listener (`listenersSql.ts`) is not announced.
 *
 * In PostgreSQL 18, a `NOTIFY` wakes each listening session of the database, whatever its channel. So channels save
 * only the client's work, and a process listens with as few connections as it can.
 *
 * The channels of all stores (`core/keys/Channels.ts`) are spread over 256 names for `LISTEN`. So a process that
 * follows few channels is notified of few unrelated commits, and the number of names stays bounded however many stores
 * it opens. The payload names the store and the channel, so a commit wakes only the watchers that it concerns. Each
 * process also listens to the name of the schema. New epochs are announced there, and now and then the current version
 * (`logSql.ts`).
 *
 * The inbox of each queue has a name of its own. The SQL function `add_job` notifies it, but only while a worker
 * waits for such a notification to relay the jobs (`inboxLocks.ts`). This notification is part of the caller's
 * transaction, because no code of Weft runs after that transaction.
 */
import * as Effect from "effect/Effect"
import * as FiberMap from "effect/FiberMap"
import * as Latch from "effect/Latch"
import * as Queue from "effect/Queue"
import * as RcRef from "effect/RcRef"
import * as Scope from "effect/Scope"
import type { SqlError } from "effect/sql/SqlError"
import type { StoreClock } from "@weft/domain/unstable"
import type { Range } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Channel } from "@weft/domain/core/keys/Channels"
import { type Announcer, makeAnnouncer } from "./Announcer.ts"
import { bytesOf } from "./columns.ts"
import type { Connection, Endpoint } from "./connections/Endpoint.ts"
import { listenToNames } from "./connections/listenNames.ts"
import { type Server, withRealClock } from "./connections/Server.ts"
import { listenToInbox, type Relay } from "./inbox/inboxLocks.ts"
import { callFailed } from "./postgresError.ts"
import { registerListenerSql } from "./sql/listenersSql.ts"
import { quoted } from "./sql/schemaSql.ts"
import { channelTagOf, inboxNameOf, listenNameOf, tagOf } from "./tags.ts"

export interface Options {
  readonly server: Server
  readonly schema: string
  /** Where to connect for `LISTEN`. `undefined`: only poll. */
  readonly listenAt: Endpoint | undefined
  readonly pollMillis: number
}

/** A subscriber to the commits of a store. */
export interface Watcher {
  readonly namespace: string
  /** The version that it has reached. */
  readonly version: () => Version
  /**
   * Tells the watcher to read the log. It need not read if `version` is given and it has already reached that version.
   */
  readonly wake: (version?: Version) => void
  /** The estimate of the server's time. The poll corrects it, so that a store without calls notices a jump. */
  readonly clock: StoreClock
}

/** A subscriber to the jobs that SQL adds to a queue. */
export interface InboxWatcher extends Relay {
  readonly namespace: string
  readonly queue: string
  /** The key ranges in which the inbox may have rows. */
  readonly ranges: () => ReadonlyArray<Range>
}

export interface Notifier {
  readonly announcer: Announcer
  /** Whether notifications arrive. Otherwise watchers depend on the poll. */
  readonly isListening: () => boolean
  /**
   * Wakes the watcher when its store has a new epoch, and now and then when it has a new version. Returns a function
   * that adds a channel: the watcher is then also woken for each commit on that channel. The watch and each channel
   * last until their scope closes.
   */
  readonly watch: (
    watcher: Watcher
  ) => Effect.Effect<(channel: Channel) => Effect.Effect<void, never, Scope.Scope>, never, Scope.Scope>
  /** Wakes the watcher when rows may wait in its inbox, until the scope closes. */
  readonly watchInbox: (watcher: InboxWatcher) => Effect.Effect<void, never, Scope.Scope>
}

/** Time between polls while notifications arrive, in milliseconds. */
const listeningPollMillis = 3000

/** The time between two polls is at least this many milliseconds for each watched store. */
const pollMillisPerStore = 0.5

/** The `application_name` of a listening connection. All users of the server can see it. */
const listenerName = "weft listener"

/**
 * How long the listening connection stays open after its last watcher, and its backoff after a failure. An unused
 * `LISTEN` name is kept for up to `lingerMillis`, too, because the next wait often needs it again.
 */
const lingerMillis = 10_000
const reconnectMillis = 1000

/** Adds a value to the set of a key. Returns the function that removes it. */
const addTo = <A>(sets: Map<string, Set<A>>, key: string, value: A): (() => void) => {
  const set = sets.get(key) ?? new Set()
  sets.set(key, set.add(value))
  return () => {
    if (set.delete(value) && set.size === 0) sets.delete(key)
  }
}

/** Watchers by their names for `LISTEN`. */
class WatchersByName<A> {
  readonly all = new Map<string, Set<A>>()
  /** Opens when a name is added to `all`, or removed. */
  readonly hasChanged = Latch.makeUnsafe()

  add(name: string, watcher: A): () => void {
    if (!this.all.has(name)) this.hasChanged.openUnsafe()
    const remove = addTo(this.all, name, watcher)
    return () => {
      remove()
      if (!this.all.has(name)) this.hasChanged.openUnsafe()
    }
  }

  get(name: string): ReadonlyArray<A> {
    return [...(this.all.get(name) ?? [])]
  }
}

class Watchers {
  readonly stores = new Set<Watcher>()
  /** By the tags of their stores, and by those of their channels. Notifications carry these hashes (`tags.ts`). */
  private readonly byTag = new Map<string, Set<Watcher>>()
  readonly channels = new WatchersByName<Watcher>()
  readonly inboxes = new WatchersByName<InboxWatcher>()
  isListening = false
  /**
   * Whether the listening connection ends at the server itself. A pooler may accept `LISTEN`, and forward no
   * notifications.
   */
  isDirect = false
  /** Ends the wait for the next poll. */
  readonly pollNow = Latch.makeUnsafe()

  add(watcher: Watcher): () => void {
    this.stores.add(watcher)
    const remove = addTo(this.byTag, tagOf(watcher.namespace), watcher)
    return () => {
      this.stores.delete(watcher)
      remove()
    }
  }

  addChannel(schema: string, channel: Channel, watcher: Watcher): () => void {
    // The sets get a copy of the watcher, because one watcher may add the same channel twice, once with values and once
    // without. Removing one of the two must leave the other.
    const copy = { ...watcher }
    const tag = channelTagOf(watcher.namespace, channel)
    const removals = [addTo(this.byTag, tag, copy), this.channels.add(listenNameOf(schema, tag), copy)]
    return () => removals.forEach((remove) => remove())
  }

  /** The payload is `tag:version`. */
  notify(payload: string): void {
    const [tag = "", version] = payload.split(":")
    for (const watcher of this.byTag.get(tag) ?? [])
      if (Number(version) > watcher.version()) watcher.wake(Number(version))
  }

  setListening(isListening: boolean): void {
    if (isListening !== this.isListening) this.pollNow.openUnsafe()
    this.isListening = isListening
  }
}

/** Keeps a connection listening to the names of the watched channels. One statement has all names that are new. */
const listenToChannels = (
  change: Effect.Success<ReturnType<typeof listenToNames>>["change"],
  channels: Watchers["channels"]
): Effect.Effect<never, SqlError> => {
  const listened = new Set<string>()
  /** When to `UNLISTEN` the unused names, in the time of `performance.now()`. */
  let unlistenAtMillis: number | undefined
  const update = Effect.gen(function* () {
    channels.hasChanged.closeUnsafe()
    const added = [...channels.all.keys()].filter((name) => !listened.has(name))
    const unused = [...listened].filter((name) => !channels.all.has(name))
    const removed = performance.now() >= (unlistenAtMillis ?? Infinity) ? unused : []
    unlistenAtMillis =
      unused.length > removed.length ? (unlistenAtMillis ?? performance.now() + lingerMillis) : undefined
    if (added.length + removed.length > 0) yield* change(added, removed)
    for (const name of removed) listened.delete(name)
    for (const name of added) {
      listened.add(name)
      // A commit may have come after the watcher's last read of the log, and before this `LISTEN`.
      for (const watcher of channels.get(name)) watcher.wake()
    }
    const changed = channels.hasChanged.await
    yield* unlistenAtMillis === undefined
      ? changed
      : Effect.timeoutOption(changed, unlistenAtMillis - performance.now())
  })
  return Effect.forever(update)
}

/** Keeps a connection listening to the watched inboxes. */
const listenToInboxes = Effect.fnUntraced(function* (connection: Connection, inboxes: Watchers["inboxes"]) {
  const fibers = yield* FiberMap.make<string, never, SqlError>()
  const receive = (name: string) =>
    listenToInbox(connection, name, {
      wake: () => inboxes.get(name).forEach(({ wake }) => wake()),
      isBusy: () => inboxes.get(name).some(({ isBusy }) => isBusy())
    })
  const update = Effect.gen(function* () {
    inboxes.hasChanged.closeUnsafe()
    for (const name of inboxes.all.keys())
      if (!FiberMap.hasUnsafe(fibers, name)) yield* FiberMap.run(fibers, name, receive(name))
    // Unsubscribing from an inbox takes two round trips, and thousands may be due when many stores close together. So
    // new subscriptions go first, because their jobs wait until then.
    for (const [name] of Array.from(fibers)) {
      if (inboxes.all.has(name)) continue
      yield* FiberMap.remove(fibers, name)
      if (inboxes.hasChanged.isOpen()) break
    }
    yield* inboxes.hasChanged.await
  })
  return yield* Effect.raceFirst(Effect.forever(update), FiberMap.join(fibers))
})

/** Keeps one connection listening, and passes its notifications to the watchers. Connects again after a failure. */
const listen = ({ schema }: Options, endpoint: Endpoint, watchers: Watchers) => {
  let hasWarned = false
  const receive = Effect.gen(function* () {
    const scope = yield* Scope.fork(yield* Effect.scope)
    const connection = yield* Scope.provide(endpoint.connect({ listenerName }), scope)
    const { change, notifications } = yield* listenToNames(connection, schema)
    const { rows } = yield* connection.driver.query(connection.tag + registerListenerSql(quoted(schema)))
    watchers.isDirect = rows[0]!["pid"] === connection.driver.processId
    watchers.setListening(true)
    hasWarned = false
    const receiveOne = Effect.map(Queue.take(notifications), ({ payload }) => watchers.notify(payload))
    const receiveAll = Effect.raceAllFirst([
      Effect.forever(receiveOne),
      listenToChannels(change, watchers.channels),
      listenToInboxes(connection, watchers.inboxes)
    ])
    // When it stops listening, the driver sends `UNLISTEN`, and waits up to 5 seconds if the server is silent. Closing
    // the connection first avoids that wait.
    return yield* Effect.onExit(receiveAll, (exit) => Scope.close(scope, exit))
  })
  const onFailure = Effect.fnUntraced(function* (error: SqlError) {
    const { message } = callFailed(error, false)
    // Warns only if the connection could not be made, and only once. A connection that breaks and comes back is not
    // worth a warning.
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

interface Polled {
  readonly versions: ReadonlyArray<Version | null>
  readonly has_rows: ReadonlyArray<boolean>
  /** The server's time, since 1970. */
  readonly seconds: number
}

/**
 * Waits for the next poll. Then asks for the versions of all watched stores, and wakes the watchers that are behind.
 */
const poll = Effect.fnUntraced(function* ({ pollMillis, schema, server }: Options, watchers: Watchers) {
  const waitMillis = Math.max(
    pollMillis,
    watchers.isListening ? listeningPollMillis : 0,
    watchers.stores.size * pollMillisPerStore
  )
  yield* Effect.timeoutOption(watchers.pollNow.await, waitMillis)
  watchers.pollNow.closeUnsafe()
  const all = [...watchers.stores]
  // A connection that listens at the server itself notices every new row, so the inboxes need no poll then.
  const inboxes = (watchers.isListening && watchers.isDirect ? [] : [...watchers.inboxes.all.values()])
    .flatMap((sameName) => [...sameName])
    .flatMap((watcher) => watcher.ranges().map((range) => ({ ...watcher, ...range })))
  if (all.length + inboxes.length === 0) return
  const sentMillis = performance.now()
  const {
    has_rows: hasRows,
    seconds,
    versions
  } = yield* server
    .query<Polled>(
      `select ${quoted(schema)}.read_versions($1) as versions, ${quoted(schema)}.read_inboxes($2, $3, $4) as has_rows,
        extract(epoch from clock_timestamp())::float8 as seconds`,
      [
        ...[all, inboxes].map((some) => some.map(({ namespace }) => namespace)),
        inboxes.map(({ start }) => bytesOf(start)),
        inboxes.map(({ end }) => bytesOf(end))
      ]
    )
    // If the poll fails, the empty result wakes all watchers. Each then reads by itself, and reports the error.
    .pipe(
      Effect.match({
        onSuccess: ({ rows }) => rows[0]!,
        onFailure: (): Polled => ({ versions: [], has_rows: [], seconds: 0 })
      })
    )
  const tookMillis = performance.now() - sentMillis
  all.forEach(({ clock, version, wake }, i) =>
    versions[i] === version() ? clock.observe(Math.floor(seconds * 1000), clock.monotonicMillis() - tookMillis) : wake()
  )
  inboxes.forEach((watcher, i) => hasRows[i] !== false && watcher.wake())
})

/** Makes the notifier of a schema. It sends nothing while nobody commits or watches. */
export const make = Effect.fnUntraced(function* (options: Options): Effect.fn.Return<Notifier, never, Scope.Scope> {
  const { listenAt } = options
  const watchers = new Watchers()
  const start = Effect.gen(function* () {
    if (listenAt !== undefined) yield* Effect.forkScoped(listen(options, listenAt, watchers))
    yield* Effect.forkScoped(Effect.forever(poll(options, watchers)))
  })
  const running = yield* withRealClock(RcRef.make({ acquire: withRealClock(start), idleTimeToLive: lingerMillis }))
  return {
    announcer: yield* makeAnnouncer(options.server, options.schema),
    isListening: () => watchers.isListening,
    watch: Effect.fnUntraced(function* (watcher) {
      yield* inScope(() => watchers.add(watcher))
      yield* withRealClock(RcRef.get(running))
      return (channel) => inScope(() => watchers.addChannel(options.schema, channel, watcher))
    }),
    watchInbox: Effect.fnUntraced(function* (watcher) {
      const name = inboxNameOf(quoted(options.schema), watcher.namespace, watcher.queue)
      yield* inScope(() => watchers.inboxes.add(name, watcher))
      yield* withRealClock(RcRef.get(running))
      // A new `LISTEN` wakes its watchers. But the connection may listen to this name already, so wake this one here.
      watcher.wake()
    })
  }
})

/** Calls `add` now, and the removal function that it returns when the scope closes. */
const inScope = (add: () => () => void): Effect.Effect<void, never, Scope.Scope> =>
  Effect.asVoid(Effect.acquireRelease(Effect.sync(add), (remove) => Effect.sync(remove)))
