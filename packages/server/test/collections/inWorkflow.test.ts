/** In the body of a workflow, remote handles refuse reads, writes and locks as local ones do. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as Stream from "effect/Stream"
import * as Activity from "effect/workflow/Activity"
import * as Workflow from "effect/workflow/Workflow"
import { expect, it } from "vitest"
import { DDoc, DMap, DQueue, Lock, Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreTupleSpace } from "@weft/tuplespace"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

const slowly = SchemaGetter.transformEffect((text: string) => Effect.as(Effect.sleep(1), text))
const Card = Schema.Struct({
  text: Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: slowly, encode: slowly }))
})
const card = { text: "a" }
class Ticket extends Schema.Class<Ticket>("Ticket")(Card) {}

const served = {
  orders: DQueue.make("orders", { value: Schema.Int }),
  prices: DMap.make("prices", { key: Schema.String, value: Schema.Int }),
  count: ServerQuery.make("count", { payload: {}, success: Schema.Int, run: () => Effect.succeed(1) }),
  locks: Lock.make("locks"),
  doc: DDoc.make("doc", { value: Card, initial: card }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Ticket]) })
}
const { count, doc, locks, orders, prices, space } = Collections.remote(served)

const read = Effect.orDie(Effect.asVoid(Effect.all([space.readAll([new Ticket(card)]), orders.size, doc.get])))
const feed = Effect.orDie(Effect.asVoid(Stream.runHead(prices.changes({ from: 0 }))))
const follow = Effect.orDie(Effect.asVoid(Stream.runHead(count.live({}))))
const write = Effect.orDie(Effect.asVoid(orders.offer(1)))
const lock = Effect.orDie(locks.write("/a").withLock(Effect.void))
const step = Activity.make({ name: "step", execute: Effect.all([read, lock, write], { discard: true }) })
const bodies = { read, feed, follow, write, lock, step }
const names = ["read", "feed", "follow", "write", "lock", "step"] as const

const Order = Workflow.make("Order", {
  payload: { body: Schema.Literals(names) },
  idempotencyKey: ({ body }) => body
})
const workflows = Order.toLayer(({ body }) => bodies[body]).pipe(
  Layer.provideMerge(WeftWorkflow.layer()),
  Layer.provide(Store.layerMemory)
)

const program = Effect.gen(function* () {
  for (const body of names) {
    const id = yield* Order.execute({ body }, { discard: true })
    const result = yield* Effect.repeat(Order.poll(id), { until: Option.isSome, schedule: Schedule.spaced(5) })
    expect(Option.getOrThrow(result)._tag).toBe(body === "step" ? "Complete" : "Suspended")
  }
  expect(yield* orders.size).toBe(1)
})

it("a client can read, write and lock only in a step of a workflow", () =>
  Effect.flatMap(serveApi(served, MemoryBackend.make()), ({ port }) =>
    Effect.provide(program, Layer.provideMerge(workflows, Client.layer(served, `weft://127.0.0.1:${port}`)))
  ).pipe(run))
