/** Weft's side of `transactions`: `DRef` on the store in memory, in typical transactions. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DRef from "@weft/domain/DRef"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { contendedRate, effectRate, type Subject } from "../lib.ts"
import { FIBERS, five, must } from "../support/peers.ts"

export const Five = Schema.Struct({
  id: Schema.Int,
  name: Schema.String,
  tags: Schema.Array(Schema.String),
  active: Schema.Boolean,
  score: Schema.Finite
})

/** Runs an effect on a new store. */
export const onMemory = <A, E>(program: Effect.Effect<A, E, Store>): Promise<A> =>
  Effect.runPromise(Effect.provide(program, Store.layer(InprocBackend.layer())))

/** `Tx.transact` with one get and one set. */
export const getSet = (kind: "number" | "struct"): Subject => ({
  name: `Tx.transact: DRef get + set, ${kind}`,
  run: (seconds) => {
    const number = DRef.make("number", { value: Schema.Int, initial: 0 })
    const struct = DRef.make("struct", { value: Five, initial: five })
    let runs = 0
    const ofNumber = Tx.transact(
      Effect.gen(function* () {
        runs += 1
        const value = yield* number.get
        yield* number.set(value + 1)
      })
    )
    const ofStruct = Tx.transact(
      Effect.gen(function* () {
        runs += 1
        const value = yield* struct.get
        yield* struct.set({ ...value, id: value.id + 1 })
      })
    )
    const program = Effect.gen(function* () {
      const value = yield* effectRate(kind === "number" ? ofNumber : ofStruct, seconds)
      const counted = kind === "number" ? yield* number.get : (yield* struct.get).id
      must(counted === runs, `counted ${counted} of ${runs}`)
      return { value, attempts: runs / counted }
    })
    return onMemory(program)
  }
})

/** 64 fibers, with a yield between get and set. */
export const contended = (refs: "one" | "own"): Subject => ({
  name: refs === "one" ? "Tx.transact: 64 fibers, one DRef" : "Tx.transact: 64 fibers, a DRef each",
  run: (seconds) => {
    const count = refs === "one" ? 1 : FIBERS
    const all = Array.from({ length: count }, (_, i) => DRef.make(`n${i}`, { value: Schema.Int, initial: 0 }))
    let attempts = 0
    let commits = 0
    const body = (fiber: number) => {
      const ref = all[fiber % all.length]!
      const transaction = Tx.transact(
        Effect.gen(function* () {
          attempts += 1
          const value = yield* ref.get
          yield* Effect.yieldNow
          yield* ref.set(value + 1)
        })
      )
      return Effect.tap(transaction, () => Effect.sync(() => (commits += 1)))
    }
    const program = Effect.gen(function* () {
      const { fairness, perSecond } = yield* contendedRate(body, { fibers: FIBERS, seconds })
      let total = 0
      for (const ref of all) total += yield* ref.get
      must(total === commits, `${commits} commits, ${total} counted`)
      return { value: perSecond, attempts: attempts / commits, details: { fairness } }
    })
    return onMemory(program)
  }
})
