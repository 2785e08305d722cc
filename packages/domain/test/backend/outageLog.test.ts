/** What a process logs of outages, in simulated time. `test/connections` has real stores. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Logger, type Scope } from "effect"
import { backendLogs, makeBackendLog } from "../../src/backend/backendLogs.ts"
import { unavailable } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { openProcess } from "../../testing/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"

const away = Effect.fail(unavailable("away"))

/** A store with a log and two engines. */
const setUp = Effect.fnUntraced(function* (lines: Array<string>) {
  const store = { response: Effect.void as Effect.Effect<void, unknown>, probes: 0 }
  const call = Effect.suspend(() => store.response)
  const log = yield* makeBackendLog(
    Effect.andThen(
      Effect.sync(() => store.probes++),
      call
    )
  )
  const processes = yield* Effect.replicateEffect(openProcess(backendLogs.set(MemoryBackend.make(), log)), 2)
  return {
    call,
    log,
    store,
    /** Retries in each engine. */
    loop: (self: Effect.Effect<void, unknown>) =>
      Effect.forkChild(Effect.forEach(processes, ({ engine }) => engine.outages.retry(self), { concurrency: 2 })),
    logsWithin: (seconds: number, ...expected: Array<string>) =>
      Effect.map(Effect.sleep(seconds * 1000), () => assert.deepStrictEqual(lines.splice(0), expected))
  }
})

type Body = (
  stage: Effect.Success<ReturnType<typeof setUp>>
) => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>

const test = (name: string, body: Body) =>
  it(name, () => {
    const lines: Array<string> = []
    const logger = Logger.make(({ message }) => lines.push(/store (.*?)\./.exec(String(message))![1]!))
    const program = Effect.flatMap(setUp(lines), (stage) => Effect.gen(() => body(stage)))
    return new Sim().run(Effect.provide(Effect.scoped(program), Logger.layer([logger])))
  })

test("one failed attempt logs nothing, and costs one probe", function* ({ log, logsWithin, store }) {
  log.attemptFailed("reset")
  yield* logsWithin(60)
  assert.strictEqual(store.probes, 1)
})

test("calls that hang and then fail in two engines are one outage", function* ({ call, log, logsWithin, loop, store }) {
  store.response = Effect.delay(away, "30 seconds")
  yield* loop(call)
  log.suspect("silent")
  yield* logsWithin(4, "fail")
  yield* logsWithin(80)
  store.response = Effect.void
  yield* logsWithin(60, "succeed again")
})

test("attempts that keep failing are logged although reads succeed", function* ({ log, logsWithin }) {
  const attempts = yield* Effect.forkChild(
    Effect.forever(
      Effect.delay(
        Effect.sync(() => log.attemptFailed("read-only")),
        200
      )
    )
  )
  yield* logsWithin(5, "fail")
  yield* logsWithin(60)
  yield* Fiber.interrupt(attempts)
  yield* logsWithin(4, "succeed again")
})

test("an outage ends on a slow link, too", function* ({ log, logsWithin, store }) {
  store.response = Effect.sleep("5 seconds")
  log.callFailed("reset")
  yield* logsWithin(60, "fail", "succeed again")
})

test("a loop that fails for ever hides no later outage", function* ({ call, logsWithin, loop, store }) {
  const stuck = yield* loop(away)
  yield* logsWithin(20, "fail")
  for (const response of [away, Effect.delay(away, "5 seconds")]) {
    store.response = response
    yield* loop(call)
    yield* logsWithin(4, "fail")
    yield* logsWithin(20)
    store.response = Effect.void
    yield* logsWithin(20, "succeed again")
  }
  yield* Fiber.interrupt(stuck)
  yield* logsWithin(4, "succeed again")
})
