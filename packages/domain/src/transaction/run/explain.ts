/**
 * Implements `Tx.explain`. In the program's own engine, the round trips would depend on the store and on what happens to
 * be in its cache. So the body runs in an engine of its own, for which every store is remote and has no cache.
 */
import * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import { Backend } from "../../backend/Backend.ts"
import type { AttemptState } from "../engine/AttemptState.ts"
import * as Engine from "../engine/Engine.ts"
import type { Fetch } from "../engine/reads/Fetch.ts"
import { noReads } from "../engine/reads/Fetched.ts"
import { type StoreKey, storeIn } from "../engine/StoreKey.ts"
import { explanationOf, type Trace } from "../Explanation.ts"
import { branch } from "./branch.ts"
import { withoutCommit } from "./ownCommits.ts"
import { attemptOf } from "./runTransaction.ts"
import { onlyOutside } from "./onlyOutside.ts"

type AnyEffect = Effect.Effect<any, any, any>

/** The requests of each attempt. Openings and background work read, too, but not in the attempt of the body. */
type Fetches = WeakMap<AttemptState, Set<Fetch>>

const withoutCache = (backend: Backend["Service"], fetches: Fetches): Backend["Service"] =>
  Backend.of({
    capabilities: { ...backend.capabilities, reach: "network" },
    commit: (requests) => backend.commit(requests),
    changes: (request) => backend.changes(request),
    outcome: (id) => backend.outcome(id),
    read: (request) =>
      Effect.withFiber((fiber) => {
        const attempt = attemptOf(fiber)?.root
        if (attempt?.fetch !== undefined) fetches.get(attempt)?.add(attempt.fetch)
        return backend.read(request)
      })
  })

const trace = (self: AnyEffect, fetches: Fetches): Effect.Effect<Trace<any>, any, any> =>
  Effect.withFiber((fiber) => {
    const attempt = attemptOf(fiber)!
    // After a conflict, a retry would fetch everything in one round trip.
    attempt.snapshot.fetched.expected = noReads
    fetches.set(attempt, new Set())
    return Effect.map(
      branch(Effect.asSome(self), attempt, fiber, () => Effect.succeedNone),
      (value: Option.Option<unknown>) => {
        const { journal } = attempt
        const [keys, ranges] = [journal.reads().map(({ key }) => key), journal.ranges ?? []]
        return { value, keys, ranges, writes: journal.writes(), fetches: [...fetches.get(attempt)!] }
      }
    )
  })

export const explain = Effect.fnUntraced(function* (self: AnyEffect, store: StoreKey<any>) {
  yield* onlyOutside("Tx.explain")
  const { capabilities, engine: own } = yield* storeIn(store)
  const fetches: Fetches = new WeakMap()
  const engine = yield* Engine.make(withoutCache(own.backend, fetches), own.options)
  const kinds = (engine.explainedKinds = new Map())
  const standIn = { capabilities, engine }
  engine.standsIn = { own, store: standIn }
  const run = Effect.provideService(withoutCommit(trace(self, fetches), store), store, standIn)
  // The first transaction of a process reads more than later ones, because it opens its collections.
  return explanationOf(yield* Effect.andThen(run, run), kinds)
}, Effect.scoped)
