/** In the body of a workflow, remote handles refuse writes and locks as local ones do. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as Activity from "effect/workflow/Activity"
import * as Workflow from "effect/workflow/Workflow"
import { expect, it } from "vitest"
import { DDoc, DQueue, Lock, Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreTupleSpace } from "@weft/tuplespace"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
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
  locks: Lock.make("locks"),
  doc: DDoc.make("doc", { value: Card, initial: card }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Ticket]) })
}
const { doc, locks, orders, space } = Collections.remote(served)

/** A call has a timeout, and a codec may sleep. Neither counts as a timer of the workflow. */
const reads = Effect.orDie(Effect.all([orders.size, doc.get, space.readAll([new Ticket(card)])]))

const write = Effect.orDie(Effect.asVoid(orders.offer(1)))
const lock = Effect.orDie(locks.write("/a").withLock(Effect.void))
const bodies = { write, lock, step: Activity.make({ name: "step", execute: Effect.andThen(lock, write) }) }

const Order = Workflow.make("Order", {
  payload: { body: Schema.Literals(["write", "lock", "step"]) },
  idempotencyKey: ({ body }) => body
})
const workflows = Order.toLayer(({ body }) => Effect.andThen(reads, bodies[body])).pipe(
  Layer.provideMerge(WeftWorkflow.layer()),
  Layer.provide(Store.layerMemory)
)

const program = Effect.gen(function* () {
  for (const body of ["write", "lock", "step"] as const) {
    const id = yield* Order.execute({ body }, { discard: true })
    const result = yield* Effect.repeat(Order.poll(id), { until: Option.isSome, schedule: Schedule.spaced(5) })
    expect(Option.getOrThrow(result)._tag).toBe(body === "step" ? "Complete" : "Suspended")
  }
  expect(yield* orders.size).toBe(1)
})

it("a client can read in the body of a workflow, but write and lock only in a step", () =>
  Effect.flatMap(serveApi(served, MemoryBackend.make()), ({ port }) =>
    Effect.provide(program, Layer.provideMerge(workflows, Client.layer(served, `weft://127.0.0.1:${port}`)))
  ).pipe(run))
