/**
 * A client process of a fault run (`stackChaos.ts`): `clientWorker.ts NAME URL SEED SCHEME [LEASE]`.
 *
 * It has two kinds of clients: one of the raw store, and one with typed handles, which connects by SCHEME (`weft` or
 * `ws`). One client of each kind lives as long as the process. It holds a lock, handles work and places orders.
 *
 * For each fault, the process opens two more clients of each kind, one before the fault and one after it. The first
 * address that these clients try is that of the server which fails.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Queue from "effect/Queue"
import * as Sessions from "@weft/domain/Sessions"
import { Prng } from "@weft/domain/testing/Prng"
import type { ClientKind, Journal, Order } from "./ledger.ts"
import { allCounts, type Application, keepJournal, onStore, typedOver } from "./workload.ts"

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
  | { readonly _tag: "Done"; readonly counts?: ReadonlyArray<readonly [string, number]>; readonly journal?: Journal }
  | {
      readonly _tag: "Placed"
      readonly order: Order
      readonly millis: number
      readonly client: "old" | "new"
      readonly kind: ClientKind
    }
  | { readonly _tag: "Failed"; readonly message: string }

const [, , name = "", url = "", seed = "1", scheme, leaseMillis] = process.argv

/**
 * Average time between two orders of a client, in milliseconds. The load is light on purpose. If it saturated the
 * machine, the run would measure the machine's speed instead of the time of a failover.
 */
const paceMillis = 800
/**
 * The number of accounts. It is low enough to cause some conflicts, but not so low that the backoff after conflicts
 * would hide the time of a failover.
 */
const accounts = 64

const prng = new Prng(Number(seed))
let orders = 0
let isFinished = false

process.on("disconnect", () => process.exit(1))

const tell = (told: Told): Effect.Effect<void> =>
  Effect.callback((resume) => void process.send!(told, () => resume(Effect.void)))

const typed = typedOver(scheme === "ws" ? "ws" : "weft")
const applications = [onStore, typed]

const connected = <A>({ connect }: Application, url: string, self: Effect.Effect<A, unknown, any>) =>
  Effect.provide(self, connect(url), { local: true })

const together = <A>(all: ReadonlyArray<Effect.Effect<A, unknown>>) => Effect.all(all, { concurrency: "unbounded" })

const placeOrder = Effect.fnUntraced(function* ({ kind, place }: Application, client: "old" | "new", since: number) {
  const account = () => `account ${prng.below(accounts)}`
  const order = { id: `${name}-${orders++}`, from: account(), to: account(), amount: prng.between(1, 100) }
  yield* place(order)
  yield* tell({ _tag: "Placed", order, millis: performance.now() - since, client, kind })
})

/**
 * Measures one fault. For each kind of client, it opens an *old* client before the fault, which holds a lock, and a
 * *new* client after the fault. Each then places one order. The effect `fault` runs once the old clients hold their
 * locks. It must end when the fault has happened.
 */
const visit = Effect.fnUntraced(function* (url: string, fault: Effect.Effect<unknown>) {
  const probed = yield* Deferred.make<number>()
  const latches = applications.map(() => Latch.makeUnsafe())
  const visitors = applications.flatMap((application, i) => {
    const old = Effect.flatMap(Effect.andThen(latches[i]!.open, Deferred.await(probed)), (since) =>
      placeOrder(application, "old", since)
    )
    return [
      connected(application, url, application.holding(`${name}/${application.kind}/visitor`, old)),
      Effect.flatMap(Deferred.await(probed), (since) =>
        connected(application, url, placeOrder(application, "new", since))
      )
    ]
  })
  const probe = Effect.forEach(latches, (latch) => latch.await).pipe(
    Effect.andThen(fault),
    Effect.andThen(() => Deferred.succeed(probed, performance.now()))
  )
  yield* together<unknown>([...visitors, probe])
})

const main = Effect.gen(function* () {
  const commands = yield* Queue.unbounded<Command>()
  process.on("message", (command: Command) => Queue.offerUnsafe(commands, command))
  // Tells the parent that the last command is done, and waits for its next command.
  const next = Effect.andThen(tell({ _tag: "Done" }), Queue.take(commands))
  const [ofStore, ofTyped] = [yield* Layer.build(onStore.connect(url)), yield* Layer.build(typed.connect(url))]
  const use = Effect.provideContext(Context.merge(ofStore, ofTyped))
  const obey = Effect.gen(function* () {
    for (let command = yield* next; command._tag === "Prepare"; command = yield* next) yield* visit(command.url, next)
    isFinished = true
  })
  const load = Effect.fnUntraced(function* (application: Application) {
    while (!isFinished) {
      yield* Effect.sleep(prng.below(2 * paceMillis))
      yield* placeOrder(application, "old", performance.now())
    }
  })
  const run = Effect.gen(function* () {
    // The first order opens sessions and collections, and runs cold code. That must not count as the stall of a fault.
    for (const each of applications) yield* use(placeOrder(each, "new", performance.now()))
    const residents = applications.map((each) => use(each.holding(`${name}/${each.kind}/resident`, load(each))))
    const kept = use(keepJournal(name, () => isFinished))
    const [journal] = yield* Effect.all([kept, together([obey, ...residents])], { concurrency: 2 })
    yield* next
    yield* tell({ _tag: "Done", counts: yield* use(allCounts), journal })
    return yield* Effect.never
  })
  yield* Effect.catchCause(Effect.raceFirst(run, together(applications.map(({ work }) => use(work)))), report)
})

/** Tells the parent process of a failure. The parent then ends the run, and kills this process. */
const report = (cause: Cause.Cause<unknown>) =>
  Effect.andThen(tell({ _tag: "Failed", message: Cause.pretty(cause).split("\n")[0]! }), Effect.never)

const lease = leaseMillis ? Number(leaseMillis) : undefined
await Effect.runPromise(Effect.provideService(Effect.scoped(main), Sessions.Lease, lease))
