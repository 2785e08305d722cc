/** The script of a typical page. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Redacted from "effect/Redacted"
import * as Stream from "effect/Stream"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import type { Remote } from "../../src/client/Remote.ts"
import { api } from "./api.ts"

const { boards, leaders, players, moves } = Api.remote(api)

/** Shows the leaders from now on. Returns what the page's buttons do. */
export const start = (urls: ReadonlyArray<string>, token: string, show: (text: string) => void) => {
  const runtime = ManagedRuntime.make(BrowserClient.layer(api, urls, { token: Redacted.make(token) }))
  leaders.live({ limit: 2 }).pipe(
    Stream.runForEach((names) => Effect.sync(() => show(`leaders: ${names.join(", ")}`))),
    Effect.catch((error) => Effect.sync(() => show(error.reason._tag))),
    runtime.runFork
  )
  let finished = Deferred.makeUnsafe<boolean>()
  /** Shows a text until `finish` is called. Returns its argument. */
  const showUntilFinished = (text: string) =>
    Effect.suspend(() => {
      finished = Deferred.makeUnsafe()
      show(text)
      return Deferred.await(finished)
    })
  const playMove = Effect.gen(function* () {
    const { deliveries, done, tuple } = yield* moves.takeLeased(["move", any])
    if (yield* showUntilFinished(`move ${tuple[1]}, returned ${deliveries - 1} times`)) yield* done
  })
  const run = <E>(effect: Effect.Effect<unknown, E, Remote>) =>
    void runtime.runFork(
      Effect.andThen(
        effect,
        Effect.sync(() => show("finished"))
      )
    )
  return {
    lock: (path: string) => run(boards.write(path).withLock(showUntilFinished(`locked ${path}`))),
    isAnyWaiting: () =>
      runtime.runPromise(Effect.map(boards.status, (requests) => requests.some(({ state }) => state === "waits"))),
    addMove: (number: number) => runtime.runPromise(moves.out(["move", number])),
    playMove: () => run(Effect.scoped(playMove)),
    countMoves: () => runtime.runPromise(moves.count(["move", any])),
    finish: (isDone = true) => void Deferred.doneUnsafe(finished, Effect.succeed(isDone)),
    score: (name: string, points: number) => runtime.runPromise(players.set(name, { points, seen: new Date(0) }))
  }
}
