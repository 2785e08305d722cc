/** Reads through a server show the work of a dead consumer. `test/leases/looks.test.ts` has all kinds of reads. */
import { Effect, Logger, References, Schema } from "effect"
import { expect, it } from "vitest"
import { DQueue, type Store } from "@weft/domain"
import { unavailable } from "@weft/domain/internal/errors"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Collections from "../../src/Collections.ts"
import * as Permissions from "../../src/Permissions.ts"
import { everyone, onSite, type Site } from "../support/simulatedSite.ts"

const queue = DQueue.make("queue", { value: Schema.Int })

/** A consumer that reaches the store without the server takes an item, and dies. */
const dieWithItem = Effect.fnUntraced(function* ({ store }: Site) {
  let isDead = false
  const there = Effect.suspend(() => (isDead ? unavailable("Dead.") : Effect.sleep(1)))
  const { run } = yield* FarStore.openProcess(FarStore.remote(store, { there }), { commitGracePeriod: 100 })
  const work: Effect.Effect<unknown, unknown, Store> = Effect.andThen(
    queue.offer(1),
    queue.process(() => Effect.never)
  )
  yield* Effect.andThen(Effect.forkScoped(run(work)), Effect.sleep(500))
  isDead = true
})

const sizesOf = <E, R>(size: Effect.Effect<number, E, R>) => Effect.all([size, Effect.delay(size, "30 seconds")])

it("a server without users recovers for a typed client that only looks", () =>
  onSite(
    everyone,
    function* (site) {
      yield* site.serve("one", { login: undefined })
      yield* dieWithItem(site)
      const { use } = yield* site.service("watcher")
      expect(yield* use(sizesOf(Collections.remote({ queue }).queue.size))).toEqual([0, 1])
    },
    { queue }
  ))

it("a user who may only read sees what the server recovers, and gets no error and no log", () =>
  onSite(everyone, function* (site) {
    const logs: Array<unknown> = []
    const logger = Logger.layer([Logger.make(({ message }) => logs.push(message))])
    yield* site.locally(Permissions.permissions.set("watcher", { read: ["queue"] }))
    const store = yield* Effect.provideService(site.storeOfUser("watcher", logger), References.MinimumLogLevel, "Warn")
    yield* dieWithItem(site)
    expect([yield* Effect.provide(sizesOf(queue.size), store), logs]).toEqual([[0, 1], []])
  }))
