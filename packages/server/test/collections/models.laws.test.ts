/**
 * Model-based test of remote handles: runs random steps on each kind of collection (a "subject" of `CollectionSuite`),
 * and compares them with its reference model. Some steps are replaced by calls with invalid arguments (`spoilt`), or
 * with callbacks that throw. The remote handle must refuse what the local one refuses, and change nothing.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import { TestClock } from "effect/testing"
import { inspect } from "node:util"
import { describe, expect, it } from "vitest"
import { type DRef, Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as CollectionSuite from "@weft/domain/test/CollectionSuite"
import { startMillis } from "@weft/domain/test/collections/subjects/Subject"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { layerOf, serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"
import { type Call, effectOf, endOf, spoilt } from "../support/spoiltCalls.ts"

type Subject = CollectionSuite.Subject<any, any>

const steps = isFullScale ? 5_000 : 70

const schemes = ["weft", "ws"]

/** Returns how a call would end on the local handle, or `undefined` if it would succeed or wait. Changes nothing. */
const refusalOf = (local: object, call: Call) => {
  const tried = Effect.flatMap(
    Tx.orElse(effectOf(local, call), () => Effect.void),
    () => Effect.fail("succeeds")
  )
  return Effect.map(Effect.exit(Tx.transact(tried)), (exit) =>
    endOf(exit) === "fails with succeeds" ? undefined : exit
  )
}

/** Replaces some steps of a subject by one of their calls, with an invalid argument. */
const withBadInput = (subject: Subject, local: object): Subject => ({
  ...subject,
  make: () => local,
  step: (remote, model, prng, now) => {
    if (prng.chance(0.6)) return subject.step(remote, model, prng, now)
    const calls: Array<Call> = []
    const recorder = new Proxy(remote, {
      get: (_, name: string) =>
        typeof remote[name] === "function"
          ? (...args: Array<unknown>) => {
              calls.push([name, ...args])
              return remote[name](...args)
            }
          : remote[name]
    })
    const step = subject.step(recorder, model, prng, now)
    const [method = "", ...args] = calls[0] ?? []
    const choices = spoilt(args) as ReadonlyArray<typeof args>
    if (choices.length === 0) return step
    const call: Call = [method, ...prng.pick(choices)]
    const compared = Effect.gen(function* () {
      const refusal = yield* refusalOf(local, call)
      if (refusal === undefined || Exit.isSuccess(refusal)) return
      expect(endOf(yield* Effect.exit(effectOf(remote, call))), inspect(call, { depth: 4 })).toBe(endOf(refusal))
    })
    return { text: `${method} with bad input`, effect: compared, model: () => undefined }
  }
})

describe.for(schemes)("%s", (scheme) => {
  it.for(CollectionSuite.subjects)("$name", (subject) =>
    run(
      Effect.gen(function* () {
        const store = MemoryBackend.make()
        // The cast picks one kind of collection to stand for all kinds.
        const api = { it: subject.make() as DRef.DRef<number> }
        // The models run on a clock that stands still.
        yield* TestClock.setTime(startMillis)
        const { port } = yield* serveApi(api, store)
        const client = yield* Layer.build(Client.layer(api, `${scheme}://127.0.0.1:${port}`))
        const seed = Prng.chooseSeed() + schemes.indexOf(scheme)
        yield* CollectionSuite.check(withBadInput(subject, api.it), seed, steps, () => Collections.remote(api).it).pipe(
          Effect.provide([Store.layer(layerOf(store)), Layer.succeedContext(client)])
        )
      }).pipe(Effect.provide(TestClock.layer()))
    )
  )
})
