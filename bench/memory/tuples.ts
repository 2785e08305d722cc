/**
 * One fiber writes a tuple and takes it again. In a local space, compared with Rinda; the same with other
 * tuples stored; in an in-process store; and in a file.
 */
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DRef from "@weft/domain/DRef"
import * as LocalTupleSpace from "@weft/tuplespace/LocalTupleSpace"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any, type TupleSpace } from "@weft/tuplespace/TupleSpace"
import { effectRate, type Subject, type Workload } from "../lib.ts"
import { besideCommit, fiberRate, inDirectory, onFile } from "../support/disk.ts"
import { onMemory } from "./ours.ts"
import { must } from "../support/peers.ts"
import { buckets, others, rinda, type Differs } from "./tuplePeers.ts"

const HELD = 10_000

const tuple = Schema.Tuple([Schema.String, Schema.String, Schema.Int])

const local = () => LocalTupleSpace.make("bench", { tuple })
const stored = () => StoreTupleSpace.make("bench", { tuple })

/** Writes a tuple and takes it again. No other tuple is taken. */
const pairIn = <R>(space: TupleSpace<typeof tuple.Type, {}, R>, name = "me") => {
  let put = 0
  return Effect.gen(function* () {
    yield* space.out(["job", name, put])
    const taken = yield* space.take(["job", name, any])
    must(taken[2] === put++, "a tuple came out of order")
  })
}

const inProcess = (held: number, differs: Differs): Subject => ({
  name: `LocalTupleSpace out + take, ${held} others held`,
  run: (seconds) => {
    const space = local()
    const program = Effect.gen(function* () {
      for (const other of others(held, differs)) yield* space.out(other)
      const value = yield* effectRate(pairIn(space), seconds)
      must((yield* space.count([any, any, any])) === held, "a tuple is left, or lost")
      return { value }
    })
    return Effect.runPromise(program)
  }
})

const onInproc = (held: number): Subject => ({
  name: `StoreTupleSpace out + take, store in process, ${held} others held`,
  run: (seconds) => {
    const space = stored()
    const program = Effect.gen(function* () {
      for (const other of others(held, 1)) yield* space.out(other)
      const value = yield* effectRate(pairIn(space), seconds, 500)
      must((yield* space.count([any, any, any])) === held, "a tuple is left, or lost")
      return { value }
    })
    return onMemory(program)
  }
})

const byOne: Subject = {
  name: "StoreTupleSpace out + take, on a file, one fiber",
  run: (seconds) => besideCommit(pairIn(stored()), seconds)
}

/** Several fibers of one client each write and take tuples, so their commits share syncs. */
const byFibers = (fibers: number): Subject => ({
  name: `StoreTupleSpace out + take, on a file, ${fibers} fibers`,
  run: (seconds) =>
    inDirectory((directory) => {
      const space = stored()
      const program = Effect.gen(function* () {
        const pairs = Array.from({ length: fibers }, (_, fiber) => pairIn(space, `of ${fiber}`))
        const value = yield* fiberRate((fiber) => () => pairs[fiber]!, fibers, seconds)
        must((yield* space.count([any, any, any])) === 0, "a tuple is left")
        return { value }
      })
      return onFile(path.join(directory, "desk.weft"), program)
    })
})

const cell = DRef.make("cell", { value: Schema.Int, initial: 0 })

/** One durable commit by one client. */
const oneCommit: Subject = {
  name: "one durable commit, one fiber",
  run: (seconds) =>
    inDirectory((directory) =>
      onFile(
        path.join(directory, "desk.weft"),
        Effect.gen(function* () {
          return { value: yield* fiberRate(() => (i) => cell.set(i), 1, seconds) }
        })
      )
    )
}

const besideRinda: Workload = {
  name: "in process, beside Rinda",
  unit: "perSecond",
  ours: inProcess(0, 1),
  limit: buckets,
  peer: rinda(0, 1),
  floor: 3
}

const beside = (differs: Differs): Workload => ({
  name: `in process, ${HELD} others held that differ in the ${differs === 0 ? "first" : "second"} field, against none`,
  unit: "perSecond",
  ours: inProcess(HELD, differs),
  peer: inProcess(0, differs)
})

const rindaHolding: Workload = {
  name: `in process, ${HELD} others held, beside Rinda with as many`,
  unit: "perSecond",
  ours: inProcess(HELD, 1),
  peer: rinda(HELD, 1),
  floor: 3
}

export const workloads: ReadonlyArray<Workload> = [
  besideRinda,
  beside(0),
  beside(1),
  rindaHolding,
  {
    name: `in a store in process, ${HELD} others held, against none`,
    unit: "perSecond",
    ours: onInproc(HELD),
    peer: onInproc(0)
  },
  {
    // Two durable commits in sequence, so `ofCommit` is at most 0.5.
    name: "in a file store, one fiber, two durable commits a pair, beside one",
    unit: "perSecond",
    ours: byOne
  },
  {
    name: "in a file store, 8 fibers of one client, beside one durable commit of one",
    unit: "perSecond",
    ours: byFibers(8),
    peer: oneCommit,
    floor: 0.5
  }
]
