/**
 * Each operation that waits or streams must survive transient failures of the store, and never hang. The operations are
 * the rows of `table.ts`, and all run concurrently on a simulated store (`stage.ts`). Each consumes the numbers 1, 2
 * and 3. The state "123 waits" means that it has seen all three, and is still waiting.
 */
import { Cause, Effect, Exit, Fiber, Latch, Predicate, Record } from "effect"
import { describe, expect, it } from "vitest"
import { Catalog, Migrations } from "@weft/domain"
import type { StoreOptions } from "@weft/domain/Store"
import { Collections } from "@weft/server"
import { planOf } from "../../packages/server/src/collections/plan.ts"
import { waits } from "../../packages/server/src/protocol/calls/Mode.ts"
import { inChunks } from "../../packages/server/src/protocol/store/readChunks.ts"
import {
  unavailableError,
  overloadedError,
  onAllCalls,
  type Fault,
  millisOf,
  onStage,
  type Scenario,
  silent,
  type Stage,
  commitUnknownError
} from "./stage.ts"
import { numbers, type Row, table } from "./table.ts"
import { isFullScale } from "@weft/domain/testing/scale"

const tagOf = (name: string) => name.replaceAll(/\W+/g, "_")
const handles = Record.map(table, ({ make }, name) => make(tagOf(name)))
const served = Record.mapKeys(
  Record.filter(handles, (_, name) => table[name]!.isLocal !== true),
  tagOf
)
const remote: Record<string, unknown> = Collections.remote<{}>(served)

/** Long enough for the longest backoff, and for the log line that reports the recovery. */
const settle = Effect.sleep("4 seconds")

/** Returns the tag of an error or of its reason. Effect's interfaces wrap the error of their store. */
const nameOf = (error: unknown): string => {
  if (Predicate.hasProperty(error, "reason")) return nameOf(error.reason)
  if (Predicate.isTagged(error, "PersistedQueueError") && "cause" in error) return nameOf(error.cause)
  return String(Predicate.hasProperty(error, "_tag") ? error._tag : error)
}

const describeExit = (exit: Exit.Exit<unknown, unknown> | undefined): string => {
  if (exit === undefined) return "waits"
  if (Exit.isSuccess(exit)) return "ended"
  return Exit.hasFails(exit) ? nameOf(Cause.squash(exit.cause)) : Cause.pretty(exit.cause)
}

const ways = ["locally", "over RPC", "on a remote store"] as const
type Way = (typeof ways)[number]

const setUp = Effect.fnUntraced(function* (stage: Stage, way: Way) {
  const isRemote = way === "over RPC"
  const rows = Record.filter(table, (row) => (isRemote ? row.isLocal : row.isRemote) !== true)
  const forRows = <R>(run: (row: Row, name: string) => Effect.Effect<unknown, unknown, R> | undefined) =>
    Effect.forEach(Object.entries(rows), ([name, row]) => run(row, name) ?? Effect.void)
  const other = yield* stage.healthy
  const process = yield* isRemote ? stage.client(served) : way === "locally" ? stage.local : stage.onRemoteStore
  const releases = [...numbers, 4].map(() => Latch.makeUnsafe())
  yield* forRows(({ prepare }, name) => prepare && other.run(prepare(handles[name])))
  for (const [i, release] of releases.entries())
    yield* forRows(({ hold }, name) => hold && other.fork(hold(handles[name], i + 1, release.await)))
  yield* Effect.sleep(500)
  const seen = Record.map(rows, (): Array<number> => [])
  const fibers = new Map<string, Fiber.Fiber<unknown, unknown>>()
  /** While this is closed, a handler that has seen a number does not return. */
  const handlers = Latch.makeUnsafe(true)
  const startRow = ({ consume, mustWaitFirst }: Row, name: string) => {
    const see = (n: number) =>
      Effect.andThen(
        Effect.sync(() => seen[name]!.push(n)),
        mustWaitFirst ? stage.untilHealed : handlers.await
      )
    return Effect.map(process.fork(consume(isRemote ? remote[tagOf(name)] : handles[name], see)), (fiber) =>
      fibers.set(name, fiber)
    )
  }
  return {
    handlers,
    other,
    process,
    /** Starts the consumers that are not running yet. */
    start: (which = (_: Row): boolean => true) =>
      forRows((row, name) => (which(row) && !fibers.has(name) ? startRow(row, name) : undefined)),
    produce: (n: number, by = other) =>
      Effect.all([
        releases[n - 1]!.open,
        forRows(({ produce }, name) => produce && by.fork(produce(handles[name], n))),
        Effect.sleep("2 seconds")
      ]),
    /**
     * Runs each call with a timeout of 200 ms, and interrupts the running consumers. Returns the calls that take longer
     * than the timeout plus the grace period.
     */
    late: Effect.suspend(() => {
      const calls = Object.entries(rows).flatMap(([name, { consume, prepare, produce, usesGrace }]) => {
        const handle = isRemote ? remote[tagOf(name)] : handles[name]
        const fiber = usesGrace ? undefined : fibers.get(name)
        return Object.entries({
          [name]: consume(handle, () => Effect.void),
          [`${name}: prepare`]: prepare?.(handle),
          [`${name}: produce`]: produce?.(handle, 3),
          [`${name}: running`]: fiber && Effect.ensuring(Effect.never, Fiber.interrupt(fiber))
        })
      })
      const timed = Record.map(Record.fromEntries(calls), (call) =>
        millisOf(Effect.timeout(process.run(call ?? Effect.void), 200))
      )
      return Effect.map(
        Effect.all(timed, { concurrency: "unbounded" }),
        Record.filter((millis) => millis > 5_500)
      )
    }),
    /** Returns what each row has seen and how it has ended, if that differs from `usual`. */
    unlike: (usual: RegExp) =>
      Record.filter(
        Record.map(seen, (all, name) => `${all.join("")} ${describeExit(fibers.get(name)!.pollUnsafe())}`),
        (state) => !usual.test(state)
      )
  }
})

const faults: Record<string, Fault> = {
  "Unavailable reads": { read: unavailableError },
  "Unavailable commits": { commit: unavailableError },
  "Unavailable change streams": { changes: unavailableError },
  "Overloaded reads": { read: overloadedError },
  "Overloaded commits": { commit: overloadedError },
  "Overloaded change streams": { changes: overloadedError },
  "CommitUnknown of commits that are lost": { commit: commitUnknownError, outcome: unavailableError },
  "CommitUnknown of commits that take effect": { response: commitUnknownError, outcome: unavailableError }
}

/**
 * A run over RPC costs three times as much, and one on a remote store six times. So without `WEFT_SCALE=full` they use
 * a subset of the faults, which still has each error reason, and over RPC each kind of call.
 */
const faultsOf = (way: Way) =>
  Object.entries(faults).filter(
    (_, i) => isFullScale || way === "locally" || (way === "over RPC" ? [0, 2, 4, 7] : [0, 4, 7]).includes(i)
  )

/** The final states of the rows whose job, position or subscription is removed. */
const statesAfterRemoval = (isRemote: boolean) => ({
  "DJobs.awaitResult": "1 NoJobResult",
  "DTopic.messages": "1 InvalidInput",
  "Subscription.process": "1 InvalidInput",
  "Subscription.worker": "1 InvalidInput",
  ...(isRemote ? { "RemoteWorkflow.awaitResult": "1 NoWorkflowResult" } : { "Subscription.take": "1 InvalidInput" })
})

/** A Layer has no caller that could get an error. */
const layerStates = { "WeftWorkflow.layer": "1 waits" }

describe.each(ways)("each wait and stream, %s", (way) => {
  const isRemote = way === "over RPC"
  const law = (
    title: string,
    play: (stage: Stage, rows: Effect.Success<ReturnType<typeof setUp>>) => Scenario,
    options?: StoreOptions
  ) =>
    it(
      title,
      onStage(function* (stage) {
        yield* play(stage, yield* setUp(stage, way))
      }, options)
    )

  for (const [name, fault] of faultsOf(way))
    law(
      `survives ${name} at its start, at an acknowledgement, and at a wake-up`,
      function* (stage, { handlers, produce, start, unlike }) {
        // A server sends a commit again for 5 seconds, before it says `CommitUnknown`.
        const longer = Effect.sleep(fault.outcome === undefined ? 0 : "4 seconds")
        const outage = <R>(during: Effect.Effect<unknown, unknown, R>) =>
          Effect.andThen(stage.outage(fault, Effect.andThen(during, longer)), settle)
        yield* outage(
          Effect.andThen(
            start(({ mustWaitFirst }) => !mustWaitFirst),
            Effect.sleep("2 seconds")
          )
        )
        yield* Effect.all([start(), handlers.close, produce(1)])
        yield* outage(Effect.andThen(handlers.open, Effect.sleep("2 seconds")))
        // Long enough for the takers of a client to park. That is slow to simulate, so one fault has it.
        const parks = isRemote && fault.read === unavailableError
        if (parks) yield* Effect.sleep("28 seconds")
        yield* outage(produce(2))
        yield* produce(3)
        expect(unlike(/^123 waits$/)).toEqual({})
        if (parks) expect(untestedWaits(stage.sent)).toEqual([])
        // The server has a log, too.
        if (way !== "locally") return
        // A workflow that stalls logs the failure of its job.
        const logs = stage.logs.filter((line) => !line.startsWith('Job queue "workflow/'))
        expect(logs.map((line) => line.split(".")[0])).toEqual(
          numbers.flatMap(() => ["Calls to the store fail", "Calls to the store succeed again"])
        )
      }
    )

  /** On a remote store, only the first of two faults runs, except with `WEFT_SCALE=full`. */
  const faultsToRun = (two: Record<string, Fault>) =>
    Object.entries(two).slice(0, isFullScale || way !== "on a remote store" ? 2 : 1)

  for (const [name, fault] of faultsToRun({
    "responds to no commit": { response: commitUnknownError, outcome: unavailableError },
    "is unavailable": onAllCalls(unavailableError)
  }))
    law(
      `survives a store that ${name} for longer than a lease and a call's timeout`,
      function* (stage, { produce, start, unlike }) {
        yield* Effect.all([start(), settle, produce(1)])
        yield* stage.outage(fault, Effect.andThen(produce(2), Effect.sleep("32 seconds")))
        yield* Effect.all([Effect.sleep("15 seconds"), produce(3)])
        const {
          "AnyLock.withLock, with a timeout": timed,
          "Barrier.await": barrier,
          "Held.upgrade": upgrade,
          "Subscription.worker": subscriber,
          "TupleSpace.worker": worker,
          ...rest
        } = unlike(/^123 waits$/)
        // A waiting taker gets its tuple by the producer's commit, so this handler runs during the outage. A client
        // retries its acknowledgement only within the lease, and the tuple is then delivered again.
        if (!isRemote || worker !== "1223 waits") expect(worker).toBeUndefined()
        // This worker still has its lock when the outage begins, so its handler runs. Its acknowledgement is fenced by
        // that lock. If it has not committed when the lease ends, the message is handled again.
        if (subscriber !== "1223 waits") expect(subscriber).toBeUndefined()
        // These end with their session.
        for (const state of [timed, barrier, upgrade]) expect.soft(state ?? "").toMatch(/LockLost$|^$/)
        expect(rest).toEqual({})
      }
    )

  for (const [name, fault] of Object.entries<Fault>({
    silent,
    away: onAllCalls(unavailableError),
    "silent after commits": { response: "silence", outcome: "silence" }
  }))
    for (const moment of ["first call", "wait", "wake-up", "acknowledgement"])
      if (isFullScale || (name === "silent" ? way !== "on a remote store" : way === "locally" && moment === "wake-up"))
        law(
          `times out, and its store closes, within the grace period if the store is ${name} at the ${moment}`,
          function* (stage, { handlers, late, process, produce, start }) {
            if (moment === "acknowledgement") yield* handlers.close
            if (moment !== "first call") yield* Effect.all([start(), Effect.sleep(500), produce(1)])
            const reach = moment === "wake-up" ? produce(2) : handlers.open
            const [, slow, closeMillis] = yield* stage.outage(fault, Effect.all([reach, late, millisOf(process.close)]))
            expect(slow).toEqual({})
            expect(closeMillis).toBeLessThan(5_500)
          },
          {}
        )

  law("continues after a reset, unless what it waits for is gone", function* (_, { other, produce, start, unlike }) {
    yield* Effect.all([start(), settle, produce(1), other.run(Migrations.reset()), settle, produce(2), produce(3)])
    // The reset has made room for one more offer.
    expect(unlike(/^123 waits$/)).toEqual({
      ...statesAfterRemoval(isRemote),
      "DQueue.offer": "1234 ended",
      "DQueue.offerAll": "1234 ended"
    })
  })

  law("continues after a drop, or fails with a typed error", function* (_, { other, produce, start, unlike }) {
    yield* Effect.all([start(), settle, produce(1)])
    const dropAll = Effect.flatMap(
      Catalog.list,
      Effect.forEach(({ name }) => (name.startsWith("weft.") ? Effect.void : Migrations.drop(name)))
    )
    yield* Effect.all([other.run(dropAll), settle, produce(2), produce(3)])
    expect(unlike(/^123 waits$| SchemaMismatch$/)).toEqual({
      ...statesAfterRemoval(isRemote),
      ...(!isRemote && layerStates)
    })
  })

  for (const [when, fault] of faultsToRun({ "while idle": {}, "in an outage": onAllCalls(unavailableError) }))
    law(
      `fails with Closed if its store or client closes ${when}`,
      function* (stage, { process, produce, start, unlike }) {
        yield* Effect.all([start(), settle, produce(1)])
        yield* stage.outage(fault, Effect.all([settle, process.close, settle]))
        expect(unlike(/^1 Closed$/)).toEqual(isRemote ? { "Held.upgrade": "1 LockLost" } : layerStates)
      }
    )
})

/** Returns the RPC operations that wait or stream, and that no test has called on any collection of their kind. */
const untestedWaits = (sent: ReadonlySet<string>): ReadonlyArray<string> => {
  const all = planOf(served).served.flatMap(([tag, member]) =>
    Object.entries(member.table)
      // The chunked variant of a read only splits its result.
      .filter(([name, { mode }]) => waits(mode) && !name.startsWith(inChunks("")))
      // The first operations of a table tell its kind.
      .map(([name]) => ({ call: `${tag}.${name}`, operation: [...Object.keys(member.table).slice(0, 5), name].join() }))
  )
  const covered = new Set(all.filter(({ call }) => sent.has(call)).map(({ operation }) => operation))
  return all.filter(({ operation }) => !covered.has(operation)).map(({ call }) => call)
}
