/**
 * A client process of a fault run: `clientWorker.ts NAME URL SEED`. It holds a lock, works and places orders until it is
 * killed. For each fault, it opens two more stores whose first server is the one that fails: one before, one after.
 */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import { Store } from "@weft/domain"
import { Prng } from "@weft/domain/testing/Prng"
import * as RemoteStore from "../RemoteStore.ts"
import type { Order } from "./ledger.ts"
import { allCounts, holding, place, work } from "./workload.ts"

export type Command =
  /** A fault is about to happen to the first server of `url`. */
  | { readonly _tag: "Prepare"; readonly url: string }
  /** The fault has happened. */
  | { readonly _tag: "Probe" }
  /** Places no more orders. */
  | { readonly _tag: "Finish" }
  | { readonly _tag: "Count" }

export type Told =
  /** The process has started, or has done the last command. */
  | { readonly _tag: "Done"; readonly counts?: ReadonlyArray<readonly [string, number]> }
  | { readonly _tag: "Placed"; readonly order: Order; readonly millis: number; readonly client: "old" | "new" }
  | { readonly _tag: "Failed"; readonly message: string }

const [, , name = "", url = "", seed = "1"] = process.argv

/** Average time between two orders of a process, in milliseconds. */
const paceMillis = 100
/** Few enough for some conflicts, but their backoff must not hide the time of a failover. */
const accounts = 64

const prng = new Prng(Number(seed))
let orders = 0
let isFinished = false

process.on("disconnect", () => process.exit(1))

const tell = (told: Told): Effect.Effect<void> =>
  Effect.callback((resume) => void process.send!(told, () => resume(Effect.void)))

const onStore =
  (url: string) =>
  <A, E>(self: Effect.Effect<A, E, Store>) =>
    Effect.provide(self, Store.layer(RemoteStore.layer({ url })), { local: true })

const placeOrder = Effect.fnUntraced(function* (client: "old" | "new", since = performance.now()) {
  const account = () => `account ${prng.below(accounts)}`
  const order = { id: `${name}-${orders++}`, from: account(), to: account(), amount: prng.between(1, 100) }
  yield* place(order)
  yield* tell({ _tag: "Placed", order, millis: performance.now() - since, client })
})

const main = Effect.gen(function* () {
  const commands = yield* Queue.unbounded<Command>()
  process.on("message", (command: Command) => Queue.offerUnsafe(commands, command))
  const next = Effect.andThen(tell({ _tag: "Done" }), Queue.take(commands))
  const visit = Effect.fnUntraced(function* (url: string) {
    // The new client must not inherit the lock of the old one, which is of another store.
    const probed = yield* Deferred.make<number>()
    const probe = Effect.tap(
      Effect.map(next, () => performance.now()),
      (since) => Deferred.succeed(probed, since)
    )
    const oldClient = holding(`${name}/visitor`)(Effect.flatMap(probe, (since) => placeOrder("old", since)))
    const newClient = Effect.flatMap(Deferred.await(probed), (since) => onStore(url)(placeOrder("new", since)))
    yield* Effect.all([onStore(url)(oldClient), newClient], { concurrency: 2 })
  })
  const obey = Effect.gen(function* () {
    for (let command = yield* next; command._tag === "Prepare"; command = yield* next) yield* visit(command.url)
    isFinished = true
  })
  const load = Effect.gen(function* () {
    while (!isFinished) yield* Effect.andThen(Effect.sleep(prng.below(2 * paceMillis)), () => placeOrder("old"))
  })
  const run = Effect.gen(function* () {
    yield* Effect.all([obey, holding(`${name}/resident`)(load)], { concurrency: 2 })
    yield* next
    yield* tell({ _tag: "Done", counts: yield* allCounts })
    return yield* Effect.never
  })
  yield* onStore(url)(Effect.catchCause(Effect.raceFirst(run, work), report))
})

/** The run ends then, and kills this process. */
const report = (cause: Cause.Cause<unknown>) =>
  Effect.andThen(tell({ _tag: "Failed", message: Cause.pretty(cause).split("\n")[0]! }), Effect.never)

await Effect.runPromise(main)
