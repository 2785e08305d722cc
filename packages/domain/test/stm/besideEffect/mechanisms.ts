/** The ways in which Effect shares work between callers, and those in which it only forks. */
import {
  Cache,
  Cause,
  Context,
  Effect,
  Exit,
  Fiber,
  FiberSet,
  Layer,
  LayerMap,
  Option,
  RcMap,
  RcRef,
  RequestResolver,
  Schema,
  type Scope,
  ScopedCache,
  Stream
} from "effect"
import { Persistable, PersistedCache, Persistence } from "effect/persistence"
import * as WeftPersistence from "../../../src/effect/WeftPersistence.ts"
import { type Store, Tx } from "../../../src/index.ts"

export type Work = Effect.Effect<number, unknown, Store>

/** Makes a shared object for some work, and returns the call that asks it for the result. */
export type Share = (work: Work) => Effect.Effect<Work, unknown, Store | Scope.Scope>

export class Ask extends Persistable.Class<{ payload: { id: string }; requires: Store }>()("Ask", {
  primaryKey: ({ id }) => id,
  success: Schema.Int
}) {}

export const ask = (resolver: RequestResolver.RequestResolver<Ask>, id = "a"): Work =>
  Effect.request(new Ask({ id }), resolver)

/** Runs `work` once for each batch. It has the store of the first caller. */
export const plainResolver = (work: Work) =>
  RequestResolver.make<Ask>((entries) =>
    Effect.map(work as Effect.Effect<number>, (value) =>
      entries.forEach((entry) => entry.completeUnsafe(Exit.succeed(value)))
    )
  )

class Rate extends Context.Service<Rate, number>()("Rate") {}

const capacity = 10
const idleTimeToLive = "1 hour" as const
const stored = { storeId: "rates", timeToLive: () => idleTimeToLive } as const
const persistence = Layer.provide(Persistence.layer, WeftPersistence.layerBacking())
const persisted = (resolver: RequestResolver.RequestResolver<Ask>) =>
  Effect.provide(RequestResolver.persisted(resolver, stored), persistence)
const first = <E, R>(stream: Stream.Stream<number, E, R>) => Effect.map(Stream.runHead(stream), Option.getOrThrow)

/** The mechanisms that cache their result for later callers. */
export const keepers: Record<string, Share> = {
  cached: Effect.cached,
  cachedWithTTL: (work) => Effect.cachedWithTTL(work, idleTimeToLive),
  Cache: (work) => Effect.map(Cache.make({ capacity, lookup: (_: number) => work }), (cache) => Cache.get(cache, 0)),
  ScopedCache: (work) =>
    Effect.map(ScopedCache.make({ capacity, lookup: (_: number) => work }), (cache) => ScopedCache.get(cache, 0)),
  PersistedCache: (work) =>
    PersistedCache.make((_: Ask) => Effect.orDie(work), stored).pipe(
      Effect.map((cache) => cache.get(new Ask({ id: "a" }))),
      Effect.provide(persistence)
    ),
  "PersistedCache around cached": (work) => Effect.flatMap(Effect.cached(work), keepers["PersistedCache"]!),
  RcRef: (work) => Effect.map(RcRef.make({ acquire: work, idleTimeToLive }), (ref) => Effect.scoped(RcRef.get(ref))),
  RcMap: (work) =>
    Effect.map(RcMap.make({ lookup: (_: number) => work, idleTimeToLive }), (map) => Effect.scoped(RcMap.get(map, 0))),
  LayerMap: (work) =>
    Effect.map(
      LayerMap.make((_: number) => Layer.effect(Rate, work), { idleTimeToLive }),
      (map) => Effect.provide(Rate, map.get(0))
    ),
  "Stream.share": (work) =>
    Effect.map(Stream.share(Stream.concat(Stream.fromEffect(work), Stream.never), { capacity, replay: 1 }), first),
  "withCache around Tx.resolver": (work) =>
    Effect.map(RequestResolver.withCache(Tx.resolver(plainResolver(work)), { capacity }), ask),
  "Tx.resolver around withCache": (work) =>
    Effect.map(RequestResolver.withCache(plainResolver(work), { capacity }), (self) => ask(Tx.resolver(self))),
  "persisted around Tx.resolver": (work) => Effect.map(persisted(Tx.resolver(plainResolver(work))), ask),
  "Tx.resolver around persisted": (work) =>
    Effect.map(persisted(plainResolver(work)), (self) => ask(Tx.resolver(self))),
  asCache: (work) =>
    Effect.map(RequestResolver.asCache(Tx.resolver(plainResolver(work)), { capacity }), (cache) =>
      Cache.get(cache, new Ask({ id: "a" }))
    )
}

/** The mechanisms that run the work for one caller only. */
export const forks: Record<string, (work: Work) => Work> = {
  directly: (work) => work,
  later: (work) => Effect.delay(work, 2),
  nested: (work) => Tx.transact(work),
  all: (work) => Effect.map(Effect.all([work, Effect.sleep(1)], { concurrency: 2 }), ([value]) => value),
  timeout: (work) => Effect.timeout(work, "1 hour"),
  forkChild: (work) => Effect.flatMap(Effect.forkChild(Effect.ensuring(work, Effect.void)), Fiber.join),
  forkDetach: (work) => Effect.flatMap(Effect.forkDetach(work), Fiber.join),
  FiberSet: (work) => Effect.scoped(Effect.flatMap(FiberSet.makeRuntime<Store>(), (run) => Fiber.join(run(work)))),
  stream: (work) => first(Stream.mapEffect(Stream.make(0), () => work, { concurrency: 2 })),
  layer: (work) => Effect.provide(Rate, Layer.merge(Layer.effect(Rate, work), Layer.empty), { local: true })
}

/** Returns `ok`, or the text of the failure. */
export const endOf = <R>(self: Effect.Effect<unknown, unknown, R>) =>
  Effect.matchCause(self, { onSuccess: () => "ok", onFailure: (cause) => String(Cause.squash(cause)) })
