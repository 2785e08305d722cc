/** A server with a web page, and programs that use it, for the scripts that look at the page. */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { createInterface } from "node:readline"
import * as Effect from "effect/Effect"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { DCounter, DJobs, DMap, DQueue, DTopic, type Store, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { root } from "./files.ts"

interface Server {
  readonly url: string
  /** Where the page is. */
  readonly httpUrl: string
  readonly server: ChildProcess
}

/** Serves a store in a process of its own, at free ports. */
export const startServer = async (store: string): Promise<Server> => {
  const weft = join(root, "packages", "server", "src", "weft.ts")
  const server = spawn(process.execPath, [weft, "serve", "--port", "0", "--http-port", "0", "--json"], {
    stdio: ["ignore", "pipe", "ignore"],
    env: { ...process.env, WEFT_STORE: store }
  })
  const [line] = (await once(createInterface(server.stdout), "line")) as [string]
  return { ...(JSON.parse(line) as { readonly url: string; readonly httpUrl: string }), server }
}

const people = DMap.make("people", {
  key: Schema.String,
  value: Schema.Struct({ city: Schema.String, visits: Schema.Int })
})
const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
const orders = DCounter.make("orders")
const news = DTopic.make("news", { value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.String })
const mails = DJobs.make("mails", {
  value: Schema.Struct({ to: Schema.String, subject: Schema.String }),
  retry: Schedule.recurs(0),
  keepCompleted: "1 hour"
})
const desk = StoreTupleSpace.make("desk", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })

/** What many programs do: sell, send mails, hold locks, wait for work. */
export const office = Effect.gen(function* () {
  yield* people.setMany(
    Array.from({ length: 400 }, (_, i) => [`person-${i}`, { city: i % 2 ? "Ulm" : "Bonn", visits: i }] as const)
  )
  yield* Effect.forEach([1, 2, 3, 4, 5, 6, 7, 8, 9], (i) =>
    mails.add({ to: `person-${i}@example.org`, subject: "Your order" })
  )
  yield* inbox.offerAll(["Hello", "A question"])
  yield* news.publish("Open until eight")
  yield* desk.out(["result", 1])
  yield* Effect.forkChild(
    mails.worker(({ to }) => (to.includes("7") ? Effect.fail("mailbox full") : Effect.sleep("2 seconds")))
  )
  yield* Effect.forkChild(desk.take(["job", TupleSpace.any]))
  yield* Effect.forkChild(desk.take([TupleSpace.any, 7]))
  const hold = (lock: Lock.Lock<Lock.Path, Store>) => Effect.forkChild(lock.withLock(Effect.never))
  yield* hold(Lock.write("/reports/2026"))
  yield* hold(Lock.read("/reports/2025", "/users"))
  yield* Effect.sleep("1 second")
  yield* hold(Lock.write("/reports"))
})

/** Sells the same things as all other shops, so their commits conflict. Three sellers pause after each sale. */
export const shop = Effect.fnUntraced(function* (pauseMillis = 20) {
  const sell = Effect.gen(function* () {
    const item = yield* Random.choice(["apples", "bread", "cheese", "milk"])
    const left = yield* stock.getOrSet(item, () => 1000)
    yield* stock.set(item, left - 1)
    yield* orders.increment
  })
  const seller = Effect.forever(
    Effect.andThen(Effect.ignore(Tx.transactWith(sell, { label: "sell" })), Effect.sleep(pauseMillis))
  )
  yield* Effect.all([seller, seller, seller], { concurrency: "unbounded", discard: true })
})
