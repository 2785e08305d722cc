/**
 * The helpers of the tests that every store must pass, which are called laws. They send requests, read the store, and
 * check replies.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Backend, Capabilities } from "../../src/backend/Backend.ts"
import type { Change, CommitRequest, Conflict, Range, Refused, Reply, Write } from "../../src/core/commits/Commit.ts"
import type { Limits } from "../../src/core/commits/Limits.ts"
import type { Key } from "../../src/core/keys/Key.ts"
import type { Value } from "../../src/core/values/Value.ts"
import type { Version } from "../../src/core/commits/Version.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { contentOf, textValue } from "./values.ts"

/** A store, used through its Effect methods or its synchronous ones. */
export type Store = Backend["Service"]

/** A test that every store must pass. Its name says what always holds. `run` fails if it does not. */
export interface Law {
  readonly name: string
  /** Returns why the law does not apply to this store, or `undefined`. */
  readonly skip?: ((capabilities: Capabilities, context: LawContext) => string | undefined) | undefined
  /** The store is opened with these as its `DefaultLimits`. */
  readonly limits?: Partial<Limits> | undefined
  readonly run: (context: LawContext) => Effect.Effect<void, StoreError>
}

export interface LawContext {
  readonly store: Store
  readonly close: Effect.Effect<void>
  /** Closes the store and opens it again. `undefined` if nothing survives that. */
  readonly reopen: Effect.Effect<Store, StoreError> | undefined
  /** Closes the store and opens it in a higher epoch, as after a loss of data. */
  readonly newEpoch: Effect.Effect<Store, StoreError> | undefined
  /** Seed of this run, for random laws. */
  readonly seed: number
  /** Factor for the number of random steps and repetitions. 1 is the short form. */
  readonly scale: number
}

/** Makes a law that applies to every store. */
export const law = (name: string, run: Law["run"]): Law => ({ name, run })

/** Makes a law for stores with a limit that is small enough to exceed in a test. */
export const lawWithSmallLimit = (
  name: string,
  limit: "recentCommits" | "outcomesPerClient" | "clients" | "deleteRangeKeys" | "batchRequests" | "requestWrites",
  run: Law["run"]
): Law => ({
  name,
  run,
  skip: ({ limits }) =>
    limits[limit] > maxSmallLimit
      ? `${limit} is ${limits[limit]}: run the suite on a store with at most ${maxSmallLimit}, too`
      : undefined
})

/** Largest limit that a law exceeds. */
export const maxSmallLimit = 2000

export const everything: Range = { start: "", end: "\xff\xff\xff\xff" }

// ---- writes

export const set = (key: Key, value: string | Value): Write => ({
  _tag: "Set",
  key,
  value: typeof value === "string" ? textValue(value) : value
})
export const deleteKey = (key: Key): Write => ({ _tag: "Delete", key })
export const deleteRange = (start: Key, end: Key): Write => ({ _tag: "DeleteRange", start, end })
export const add = (key: Key, delta: number): Write => ({ _tag: "Add", key, delta })
export const count = (key: Key, delta: number, length: number): Write => ({ _tag: "Count", key, delta, length })
export const take = (from: Key, limit: number, to?: Key, suffix: Key = ""): Write => ({
  _tag: "Take",
  from,
  limit,
  to,
  suffix
})
export const append = (prefix: Key, index: number, value: string, suffix: Key = ""): Write => ({
  _tag: "Append",
  prefix,
  index,
  suffix,
  value: textValue(value)
})

/** The parts of a request that matter to a law. `Client` adds the rest. */
export type RequestParts = Partial<CommitRequest>

/** A client of a store. It makes ids and complete requests. */
export class Client {
  readonly store: Store
  readonly name: string
  sequence = 0

  constructor(store: Store, name: string) {
    this.store = store
    this.name = name.padEnd(22, "-")
  }

  /** Returns the same client on a store that was opened again. */
  onStore(store: Store): Client {
    const client = new Client(store, this.name)
    client.sequence = this.sequence
    return client
  }

  /** Makes a request with the next id. */
  request(base: Version, parts: RequestParts): CommitRequest {
    return {
      id: { client: this.name, sequence: this.sequence++ },
      resolvedBelow: 0,
      base,
      atMillis: 0,
      reads: [],
      ranges: [],
      writes: [],
      ...parts
    }
  }

  /** Commits requests as one batch, based on the store's current version. */
  commit(...parts: ReadonlyArray<RequestParts>): Effect.Effect<ReadonlyArray<Reply>, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const base = yield* versionOf(this.store)
      return yield* this.store.commit(parts.map((part) => this.request(base, part)))
    })
  }

  commitOne(parts: RequestParts): Effect.Effect<Reply, StoreError> {
    return Effect.map(this.commit(parts), (replies) => replies[0]!)
  }

  /** Commits writes that cannot fail, and returns their version. */
  write(...writes: ReadonlyArray<Write>): Effect.Effect<Version, StoreError> {
    return Effect.map(this.commitOne({ writes }), expectCommitted)
  }
}

// ---- reading

export const versionOf = (store: Store): Effect.Effect<Version, StoreError> =>
  Effect.map(store.read({ keys: [], ranges: [] }), (reply) => reply.version)

/** Returns the current contents of keys, as texts and numbers. */
export const contents = (
  store: Store,
  ...keys: ReadonlyArray<Key>
): Effect.Effect<ReadonlyArray<string | number | undefined>, StoreError> =>
  Effect.map(store.read({ keys, ranges: [] }), ({ cells }) => cells.map((cell) => cell && contentOf(cell.value)))

/** Returns the current version of a key, or 0 if it is absent. */
export const versionAt = (store: Store, key: Key): Effect.Effect<Version, StoreError> =>
  Effect.map(store.read({ keys: [key], ranges: [] }), ({ cells }) => cells[0]?.version ?? 0)

/** Returns the current keys of a range. */
export const keysIn = (store: Store, range: Range = everything): Effect.Effect<ReadonlyArray<Key>, StoreError> =>
  Effect.map(store.read({ keys: [], ranges: [range] }), ({ ranges }) => ranges[0]!.map(({ key }) => key))

/** Returns the first `count` elements of a change stream. Fails if they do not arrive within 2 minutes. */
export const changesAfter = (
  store: Store,
  from: Version,
  count: number,
  options: {
    readonly ranges?: ReadonlyArray<{ readonly start: Key; readonly end: Key }>
    readonly values?: boolean
  } = {}
): Effect.Effect<ReadonlyArray<Change>, StoreError> =>
  store.changes({ from, ranges: options.ranges, values: options.values ?? true }).pipe(
    Stream.take(count),
    Stream.runCollect,
    Effect.timeoutOrElse({
      duration: "2 minutes",
      orElse: () =>
        Effect.die(
          new assert.AssertionError({
            message: `the change stream after ${from} did not give ${count} elements within 2 minutes`
          })
        )
    })
  )

/** Returns a change stream up to and including version `to`, without `Progress`. */
export const changesUpTo = (
  store: Store,
  from: Version,
  to: Version,
  options: {
    readonly ranges?: ReadonlyArray<{ readonly start: Key; readonly end: Key }>
    readonly values?: boolean
  } = {}
): Effect.Effect<ReadonlyArray<Change>, StoreError> => {
  if (from >= to) return Effect.succeed([])
  return store.changes({ from, ranges: options.ranges, values: options.values ?? true }).pipe(
    Stream.takeUntil((change) => (change._tag === "Gap" ? change.to : change.version) >= to),
    Stream.filter((change) => change._tag !== "Progress"),
    Stream.runCollect,
    Effect.timeoutOrElse({
      duration: "2 minutes",
      orElse: () =>
        Effect.die(
          new assert.AssertionError({ message: `the change stream after ${from} did not reach ${to} within 2 minutes` })
        )
    })
  )
}

// ---- checking replies

/** Checks that a request was committed. Returns its version. */
export const expectCommitted = (reply: Reply | undefined): Version => {
  assert.equal(reply?._tag, "Committed", `expected Committed, got ${JSON.stringify(reply)}`)
  return (reply as { readonly version: Version }).version
}

/** Checks that a request had a conflict. Returns the reply. */
export const expectConflict = (reply: Reply | undefined): Conflict => {
  assert.equal(reply?._tag, "Conflict", `expected Conflict, got ${JSON.stringify(reply)}`)
  return reply as Conflict
}

/** Checks that a request was refused for a reason. */
export const expectRefused = (reply: Reply | undefined, reason: "InvalidInput" | "LimitExceeded"): Refused => {
  assert.equal(reply?._tag, "Refused", `expected Refused, got ${JSON.stringify(reply)}`)
  assert.equal((reply as Refused).reason, reason)
  return reply as Refused
}

/** Checks that a request was refused because of a limit, and that the reply names it. */
export const expectExceeded = (reply: Reply | undefined, { capabilities }: Store, limit: keyof Limits): void => {
  const { exceeded } = expectRefused(reply, "LimitExceeded")
  const max = capabilities.limits[limit]
  assert.deepEqual({ limit: exceeded?.limit, max: exceeded?.max }, { limit, max })
  assert.ok(exceeded!.actual > max, `${exceeded!.actual} is not above ${limit}`)
}

/** Checks that a request was refused because the store may have forgotten its id. */
export const expectTooOld = (reply: Reply | undefined): void => {
  assert.equal(reply?._tag, "TooOld", `expected TooOld, got ${JSON.stringify(reply)}`)
}

export { strict as assert } from "node:assert"
