/** An interrupted caller sees no errors. So its client logs it if an item that it may have taken is not back. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as References from "effect/References"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { desk, layerOf, linkTo, serveDesk, simulated } from "../support/clients.ts"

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
    })
  )
)
