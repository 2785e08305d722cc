/**
 * Races an operation against a rival, which is an operation in another process, or runs both serially. Only
 * microseconds of simulated time pass, so all runs store the same times.
 */
import { Effect, References } from "effect"
import { Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import { Prng } from "../../packages/domain/testing/Prng.ts"
import * as Sim from "../../packages/domain/testing/Sim.ts"
import type { Step } from "../joins/rows.ts"
import { type Instruction, shown } from "../ownWrites/program.ts"
import type { Subject, ValueSchema } from "../ownWrites/subject.ts"

export interface Race {
  readonly subject: Subject
  /** Determines the options of the collection. */
  readonly seed: number
  readonly before: ReadonlyArray<Instruction>
  readonly operation: Instruction
  /** How many calls of the operation the first process makes. */
  readonly calls: number
  readonly rival: Instruction
  /** The rival runs before this read of the first process, counted from 1, or else before its first commit. */
  readonly atRead: number
}

const forms = {
  alone: (call: Step): Step => call,
  "in a transaction": (call: Step): Step => Tx.transact(call),
  "in a branch": (call: Step): Step => Tx.transact(Tx.transact(call))
}

export type Form = keyof typeof forms

/** A number means no race: the calls run one after the other, and this many of them precede the rival. */
export type Order = Form | number

export interface Outcome {
  /** The results of all calls, and the data that both processes read afterwards. */
  readonly trace: ReadonlyArray<string>
  readonly hasLost: boolean
}

/** If a process reads more often than this, it counts as fetching forever. */
const maxReads = 500

const route = { there: Effect.yieldNow, back: Effect.yieldNow }

/** The store as the first process reaches it. It lets the `rival` overtake one call. */
class OvertakenStore {
  rival: Effect.Effect<unknown> | undefined
  readsUntilRival = Infinity
  reads = 0
  hasLost = false

  readonly runRival = Effect.suspend(() => {
    const { rival = Effect.void } = this
    this.rival = undefined
    return rival
  })

  around(server: Backend["Service"]): Backend["Service"] {
    return {
      ...server,
      read: (request) => {
        if (++this.reads > maxReads) return Effect.delay(server.read(request), 1)
        return Effect.andThen(--this.readsUntilRival === 0 ? this.runRival : Effect.void, server.read(request))
      },
      commit: (requests) =>
        Effect.map(Effect.andThen(this.runRival, server.commit(requests)), (replies) => {
          this.hasLost ||= replies.some(({ _tag }) => _tag === "Conflict")
          return replies
        })
    }
  }
}

/** Returns the result of a call as text, once the background work that it has started has ended, too. */
const resultOf = (call: Step, maxMicros = 40) =>
  call.pipe(
    Effect.match({ onSuccess: (value) => value, onFailure: (error) => `fails: ${error}` }),
    Effect.timeoutOrElse({ duration: `${maxMicros} micros`, orElse: () => Effect.succeed("waits") }),
    Effect.tap(Effect.sleep("5 micros")),
    // The stored bytes of a delayed item, and the cursor of an index, depend on the Schema.
    Effect.map((result) => shown(result, false).replaceAll(/"bytes":\{[^}]*\}|"next":"[^"]*"/g, ""))
  )

const play = Effect.fnUntraced(function* (race: Race, order: Order, schema?: ValueSchema) {
  const { calls, subject } = race
  const [server, store] = [MemoryBackend.make(), new OvertakenStore()]
  const first = yield* FarStore.openProcess(FarStore.remote(store.around(server), route), { reportInterval: 0 })
  const second = yield* FarStore.openProcess(FarStore.remote(server, route), { reportInterval: 0 })
  const [mine, theirs] = [subject.make(new Prng(race.seed), schema), subject.make(new Prng(race.seed), schema)]
  const callOf = ({ call, seed }: Instruction, handle: unknown = mine) => call(handle, new Prng(seed))
  for (const step of race.before) yield* first.run(step.name === "sleep" ? callOf(step) : resultOf(callOf(step)))

  const trace: Array<string> = []
  const own = (call: Step) => Effect.map(first.run(resultOf(call, 100)), (text) => trace.push(`operation: ${text}`))
  const rival = Effect.map(second.run(resultOf(callOf(race.rival, theirs))), (text) => trace.push(`rival: ${text}`))
  if (typeof order === "number") {
    const all = Array.from({ length: calls }, () => own(callOf(race.operation)))
    yield* Effect.all(all.toSpliced(order, 0, rival))
  } else {
    // The rival runs in a fiber of the first process, and must not inherit its context.
    store.rival = Effect.setContext(rival, yield* Effect.context<any>())
    store.readsUntilRival = race.atRead
    // All calls are one Effect value, which must keep nothing from one run to the next.
    yield* Effect.replicateEffect(own(forms[order](callOf(race.operation))), calls, { concurrency: calls })
    yield* store.runRival
  }
  trace.sort()
  trace.push(`the first process reads: ${yield* first.run(resultOf(subject.read(mine)))}`)
  trace.push(`the second process reads: ${yield* second.run(resultOf(subject.read(theirs)))}`)
  if (store.reads > maxReads) throw new Error(`${race.operation.name}, or a step before it, never stops fetching`)
  return { trace, hasLost: store.hasLost }
})

export const run = (race: Race, order: Order, schema?: ValueSchema): Promise<Outcome> => {
  const quietly: Step = Effect.provideService(
    Effect.scoped(play(race, order, schema)),
    References.MinimumLogLevel,
    "Error"
  )
  // The cast is right: a step needs only a store and a scope.
  return Sim.make({ taskDuration: 0, idleIterations: 1 }).run(quietly as Effect.Effect<Outcome, unknown>)
}
