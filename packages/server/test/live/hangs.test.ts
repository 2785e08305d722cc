/** A server recovers if application code hangs in a live query or in `Tx.onCommit`. */
import { Clock, Duration, Effect, Exit, Latch, Logger, References, Schema, Scope } from "effect"
import { expect, it } from "vitest"
import { DCounter, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as Collections from "../../src/Collections.ts"
import { firstRestartMillis } from "../../src/serve/live/SharedQuery.ts"
import { shutdownGraceMillis } from "../../src/serve/net/serveGroup.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { run } from "../support/served.ts"
import { world } from "./world.ts"

const edits = DCounter.make("edits")

/** Starts servers on which a sleep whose duration is in `times` lasts until the test calls `pass(millis)`. */
const start = Effect.fnUntraced(function* (api: object, times: ReadonlyArray<number>) {
  const host = yield* Clock.Clock
  const ends = new Map(times.map((millis) => [millis, Latch.makeUnsafe()]))
  const clock: Clock.Clock = Object.assign(Object.create(host), {
    sleep: (time: Duration.Duration) => ends.get(Duration.toMillis(time))?.await ?? host.sleep(time)
  })
  const made = yield* Effect.provideService(world(api, { failoverTimeout: 100_000 }), Clock.Clock, clock)
  return { ...made, pass: (millis: number) => ends.get(millis)!.release }
})

it.each(["authorize", "run"])("a live query whose `%s` hangs is restarted, with twice the time limit", (hung) =>
  run(
    Effect.gen(function* () {
      const counts = { begun: 0, interrupted: 0 }
      const hang = Effect.onInterrupt(Effect.never, () => Effect.sync(() => counts.interrupted++))
      const step = (name: string) => () => (name === hung && ++counts.begun <= 2 ? hang : Effect.succeed(true))
      const options = { payload: {}, success: Schema.Boolean, authorize: step("authorize"), run: step("run") }
      const api = { board: ServerQuery.make("board", options) }
      const times = [firstRestartMillis, 2 * firstRestartMillis]
      const lines: Array<string> = []
      const { client, holdEnds, pass } = yield* start(api, times).pipe(
        Effect.provide(Logger.layer([Logger.make(({ message }) => lines.push(String(message)))])),
        Effect.provideService(References.MinimumLogLevel, "Warn")
      )
      const { live, valueOf } = yield* client()
      const board = Collections.remote(api).board.with({})
      live.subscribe(board)
      yield* until(() => counts.begun === 1)
      yield* holdEnds.open
      for (const [i, millis] of times.entries()) yield* until(pass(millis), () => counts.begun === i + 2)
      yield* until(() => valueOf(board) === true)
      expect(counts).toEqual({ begun: 3, interrupted: 2 })
      expect(lines.filter((line) => line.includes('"board" has had no result'))).toHaveLength(1)
    })
  )
)

it.each(["ws", "weft"])("a server shuts down although an effect of `onCommit` hangs: %s", (scheme) =>
  run(
    Effect.gen(function* () {
      const begun = Latch.makeUnsafe()
      const body = Effect.andThen(edits.add(1), Tx.onCommit(Effect.andThen(begun.open, Effect.never)))
      const api = { edit: ServerFunction.make("edit", { payload: {}, success: Schema.Void, run: () => body }) }
      const servers = yield* Scope.make()
      const { client, pass } = yield* Scope.provide(start(api, [shutdownGraceMillis]), servers)
      const { use } = yield* client({}, scheme)
      yield* Effect.forkDetach(use(Collections.remote(api).edit({})))
      yield* begun.await
      const closing = yield* Effect.forkDetach(Scope.close(servers, Exit.void))
      yield* until(pass(shutdownGraceMillis), () => closing.pollUnsafe() !== undefined)
      expect(closing.pollUnsafe()).toEqual(Exit.void)
    })
  )
)
