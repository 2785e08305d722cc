/**
 * A client requeues what an interrupted take has taken, and undoes no other call. An interrupted caller sees no errors,
 * so the client logs a warning if it can't confirm the requeue.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as References from "effect/References"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DSet, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { desk, layerOf, linkTo, serveApi, serveDesk, simulated } from "../support/clients.ts"

const { inbox } = Collections.remote(desk)

it.each([
  { isDown: false, left: [7], warnings: [] },
  { isDown: true, left: [], warnings: [expect.stringMatching(/inbox.pollUpTo .* requeue is not confirmed/)] }
])("an interrupted take is requeued, or its client warns (server down: $isDown)", ({ isDown, left, warnings }) =>
  simulated(
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const local = Effect.provideContext(yield* Layer.build(Store.layer(layerOf(store))))
      const link = yield* linkTo(yield* serveDesk(store))
      const logged: Array<string> = []
      const logger = Logger.layer([Logger.make(({ message }) => void logged.push(String(message)))])
      const level = Layer.succeed(References.MinimumLogLevel, "Warn")
      const client = Client.layer(desk, `weft://127.0.0.1:${link.port}`, { timeout: isDown ? 300 : undefined })
      const use = Effect.provideContext(yield* Layer.build(Layer.provide(client, [logger, level])))
      yield* local(desk.inbox.offer(7))
      yield* Effect.eventually(use(inbox.size))
      link.losesResponses = true
      const poll = yield* Effect.forkChild(use(inbox.poll))
      while (!(yield* local(desk.inbox.isEmpty))) yield* Effect.sleep(10)
      link.isDown = isDown
      link.cut()
      yield* Fiber.interrupt(poll)
      expect(yield* local(desk.inbox.values())).toEqual(left)
      expect(logged).toEqual(warnings)
      // The client keeps trying after its `timeout`.
      link.isDown = link.losesResponses = false
      expect(yield* local(desk.inbox.take)).toBe(7)
    })
  )
)

const { notes, total } = desk
const tags = DSet.make("tags", { value: Schema.Int })
const tasks = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.Int]), maxDeliveries: 1 })
const redeem = ServerFunction.make("redeem", {
  payload: {},
  success: Schema.Void,
  run: () => Effect.andThen(notes.takeFirst(), total.add(1))
})
const api = { notes, total, tags, tasks, redeem }
const remote = Collections.remote(api)

type Work = Effect.Effect<unknown, unknown, any>

it.each<{ name: string; call: Work; left: ReadonlyArray<number> }>([
  { name: "takeFirst of a map is requeued", call: remote.notes.takeFirst(), left: [1, 1, 1] },
  { name: "takeFirst of a set is requeued", call: remote.tags.takeFirst(), left: [1, 1, 1] },
  { name: "removeDeadLetters is not undone", call: remote.tasks.removeDeadLetters(), left: [1, 1, 0] },
  { name: "remove of a map is not undone", call: remote.notes.remove(1), left: [0, 1, 1] },
  { name: "remove of a set is not undone", call: remote.tags.remove(1), left: [1, 0, 1] },
  { name: "server function is not undone", call: remote.redeem({}), left: [0, 1, 1] }
])("an interrupted $name", ({ call, left }) =>
  simulated(
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const local = Effect.provideContext(yield* Layer.build(Store.layer(layerOf(store))))
      const link = yield* linkTo(yield* serveApi(api, store))
      const use = Effect.provideContext(yield* Layer.build(Client.layer(api, `weft://127.0.0.1:${link.port}`)))
      const kill = Effect.ignore(Effect.scoped(Effect.andThen(tasks.takeLeased([1]), Effect.fail("no"))))
      yield* local(Effect.all([notes.set(1, "a"), tags.add(1), tasks.out([1]), kill]))
      yield* Effect.eventually(use(remote.tags.size))
      link.losesResponses = true
      const caller = yield* Effect.forkChild(use(call as Effect.Effect<unknown, unknown>))
      yield* Effect.sleep("1 second")
      link.cut()
      yield* Fiber.interrupt(caller)
      const dead = Effect.map(tasks.deadLetters(), ({ length }) => length)
      expect(yield* local(Effect.all([notes.size, tags.size, dead]))).toEqual(left)
    })
  )
)
