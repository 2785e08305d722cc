/** A tuple space in the memory of a server, over sockets: the suite of all tuple spaces, and lost responses. */
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as References from "effect/References"
import * as RpcServer from "effect/rpc/RpcServer"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import * as Prng from "@weft/domain/testing/Prng"
import * as LocalTupleSpace from "@weft/tuplespace/LocalTupleSpace"
import type { SuiteSpace } from "@weft/tuplespace/testing/TupleSpaceSuite"
import * as TupleSpaceSuite from "@weft/tuplespace/testing/TupleSpaceSuite"
import * as TupleSpace from "@weft/tuplespace/TupleSpace"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Collections from "../../src/Collections.ts"
import { listen, protocol, proxy, throughCuts } from "../support/connection.ts"
import { patient } from "../support/patient.ts"

const seed = Prng.chooseSeed()

/** Tests shift the clock of a caller. This is how far ahead the servers' clock must be, in milliseconds. */
let ahead = 0

/** The time of the servers. */
const shifted = Effect.map(Clock.Clock, (clock) => {
  const now = () => clock.currentTimeMillisUnsafe() + ahead
  return Object.assign(Object.create(clock) as Clock.Clock, {
    currentTimeMillisUnsafe: now,
    currentTimeMillis: Effect.sync(now)
  })
})

/** Serves spaces, and connects through a proxy. */
const connected = (spaces: Readonly<Record<string, TupleSpace.LocalTupleSpace<any, any>>>) =>
  Effect.gen(function* () {
    const server = RpcServer.layer(Collections.rpcs(spaces), { disableTracing: true })
    const serving = listen(
      server.pipe(Layer.provide(Collections.layerHandlers(spaces, patient) as Layer.Layer<any>)),
      "binary"
    )
    const port = yield* Effect.provideServiceEffect(serving, Clock.Clock, shifted)
    const between = yield* proxy(() => port)
    const connection = Collections.layerRemote(spaces, { retry: Schedule.spaced("5 millis") })
    const context = yield* Layer.build(connection.pipe(Layer.provide(protocol(between.port, "binary"))))
    return { ...between, context }
  })

/** The space of a server as a client has it. What clients can't do is done at the server. */
const suiteSpace = (
  local: SuiteSpace,
  remote: object,
  context: Context.Context<Collections.Remote>,
  spaces: Readonly<Record<string, SuiteSpace>>
): SuiteSpace => {
  const methods = Object.entries(remote).flatMap(([name, method]) => {
    if (typeof method !== "function") return []
    const provided = (...args: ReadonlyArray<unknown>) => {
      const result = method(...args)
      return Stream.isStream(result)
        ? Stream.provideContext(result, context)
        : Effect.flatMap(Clock.currentTimeMillis, (now) => {
            ahead = Math.round((now - Date.now()) / 1000) * 1000
            return Effect.provideContext(result as Effect.Effect<unknown, unknown, Collections.Remote>, context)
          })
    }
    return [[name, provided]]
  })
  return {
    ...local,
    ...(Object.fromEntries(methods) as Partial<SuiteSpace>),
    collect: (template, into) => local.collect(template, spaces[into.name]!),
    copyCollect: (template, into) => local.copyCollect(template, spaces[into.name]!)
  }
}

TupleSpaceSuite.suite("a tuple space of a server", {
  seriesLength: isFullScale ? 10_000 : 50,
  steps: isFullScale ? 3_000 : 60,
  make: (definition) =>
    Effect.gen(function* () {
      const spaces = {
        jobs: LocalTupleSpace.make("jobs", definition),
        other: LocalTupleSpace.make("other", definition)
      }
      const { context } = yield* connected(spaces)
      const remote = Collections.remote(spaces)
      return {
        space: suiteSpace(spaces.jobs, remote.jobs, context, spaces),
        other: suiteSpace(spaces.other, remote.other, context, spaces)
      }
    })
})

const run = <A, E>(program: Effect.Effect<A, E, Scope.Scope>): Promise<A> =>
  // Servers log each connection that was cut.
  program.pipe(Effect.provideService(References.MinimumLogLevel, "None"), Effect.scoped, Effect.runPromise)

it("each tuple is put out once and taken once while connections are cut", { timeout: 600_000 }, () =>
  run(
    Effect.gen(function* () {
      const spaces = { space: LocalTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String, Schema.Int]) }) }
      const { space } = Collections.remote(spaces)
      const { context, cut, swallowAnswers } = yield* connected(spaces)
      const random = Prng.make(seed)
      const faultsMin = isFullScale ? 2_000 : 20
      const taken: Array<number> = []
      let put = 0
      // Takers wait first, so that many wait while their connection is cut.
      const round = Effect.suspend(() => {
        const numbers = Array.from({ length: 50 }, () => put++)
        const each = { concurrency: "unbounded", discard: true } as const
        return Effect.all(
          [
            Effect.forEach(
              numbers,
              () => Effect.map(space.take(["job", TupleSpace.any]), ([, n]) => void taken.push(n)),
              each
            ),
            Effect.forEach(numbers, (n) => space.out(["job", n]), each)
          ],
          each
        )
      })
      yield* Effect.provideContext(throughCuts(round, { cut, swallowAnswers }, random, faultsMin), context)
      const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/server/test/collections/tuples.laws.test.ts`
      expect(
        taken.toSorted((a, b) => a - b),
        replay
      ).toEqual(Array.from({ length: put }, (_, i) => i))
      expect(yield* spaces.space.count([TupleSpace.any, TupleSpace.any]), replay).toBe(0)
    })
  )
)
