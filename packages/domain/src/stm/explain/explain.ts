/**
 * Implements `Tx.explain`. In the program's own engine, the round trips would depend on the store and on what happens to
 * be in its cache. So the body runs in an engine of its own, for which every store is remote and has no cache.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import { Backend } from "../../backend/Backend.ts"
import type { Wrapper } from "../../backend/Wrapper.ts"
import { withIndexNames } from "../../core/commits/Generations.ts"
import { noReads, type Reads } from "../../core/commits/Reads.ts"
import { IsOutside } from "../interop/sharedWork.ts"
import { isLongReader } from "../contention/readers.ts"
import * as Engine from "../engine/Engine.ts"
import { type StoreKey, storeIn } from "../engine/StoreKey.ts"
import { branch } from "../kernel/branch.ts"
import type { AsyncAttempt } from "../reads/AsyncSnapshot.ts"
import { onlyOutside } from "../context/onlyOutside.ts"
import * as Operation from "../operations/Operation.ts"
import { withoutCommit } from "../operations/ownCommits.ts"
import { attemptOf } from "../run/runTransaction.ts"
import { explanationOf, type Trace } from "./Explanation.ts"

type AnyEffect = Effect.Effect<any, any, any>

/** Called for each read of the store that a fiber of the body makes. */
const OnRead = Context.Reference<((reads: Reads) => void) | undefined>("@weft/domain/explain/OnRead", {
  defaultValue: () => undefined
})

const withoutCache = (backend: Backend["Service"]): Backend["Service"] =>
  Backend.of({
    capabilities: { ...backend.capabilities, reach: "network" },
    commit: (requests) => backend.commit(requests),
    changes: (request) => backend.changes(request),
    outcome: (id) => backend.outcome(id),
    // Each read must pass `read` to be counted.
    sync: undefined,
    readCache: undefined,
    // An explained transaction changes nothing, and serves no client.
    raiseEpoch: undefined,
    external: undefined,
    inbox: undefined,
    hasWriterLease: undefined,
    location: undefined,
    read: (request) =>
      Effect.withFiber((fiber) => {
        // Openings and background work read, too, but not in the attempt of the body.
        if (!fiber.getRef(IsOutside)) fiber.getRef(OnRead)?.(request)
        return backend.read(request)
      })
  } satisfies Wrapper)

/**
 * Runs the body, and returns what its attempt has read, fetched and written. `own` is the program's engine, which knows
 * the hot keys.
 */
const trace = (self: AnyEffect, own: Engine.Engine): Effect.Effect<Trace<any>, any, any> =>
  Effect.withFiber((fiber) => {
    // The cast is right, because the backend of this engine has no synchronous methods.
    const attempt = attemptOf(fiber) as AsyncAttempt
    // After a conflict, a retry would fetch everything in one round trip.
    attempt.snapshot.fetched.expected = noReads
    const fetches = new Set<Reads>()
    const body = Effect.provideService(Effect.asSome(self), OnRead, (reads) => {
      const { fetch, past } = attempt.snapshot
      if (fetch !== undefined || past !== undefined) fetches.add(fetch ?? reads)
    })
    return Effect.map(
      branch(body, attempt, fiber, () => Effect.succeedNone),
      (value: Option.Option<unknown>) => {
        const { journal } = attempt
        const [keys, ranges] = [journal.reads().map(({ key }) => key), journal.ranges ?? []]
        return {
          value,
          keys,
          ranges,
          writes: journal.writes(),
          fetches: [...fetches],
          keepsSnapshot: isLongReader(attempt),
          hotKeys: journal.hasWrites ? own.turnQueue.hotRangesAmong({ keys, ranges: [] }).map(({ start }) => start) : []
        }
      }
    )
  })

export const explain = Effect.fnUntraced(function* (self: AnyEffect, store: StoreKey<any>) {
  yield* onlyOutside("Tx.explain")
  const { capabilities, engine: own } = yield* storeIn(store)
  const engine = yield* Engine.make(withoutCache(own.backend), own.options)
  const kinds = (engine.explainedKinds = new Map())
  const standIn = { capabilities, engine }
  engine.standsIn = { own, store: standIn }
  engine.partition = own.partition
  engine.schemaContext = own.schemaContext
  const run = Effect.provideService(withoutCommit(trace(self, own), store), store, standIn)
  // The first transaction of a process reads more than later ones, because it opens its collections.
  const traced = yield* Effect.andThen(run, run)
  return explanationOf(traced, yield* Operation.make(store, "explain", (tx) => withIndexNames(tx, kinds)))
}, Effect.scoped)
