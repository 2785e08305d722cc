/**
 * Takers in several processes empty one tuple space (`bag`), and each task must be taken once. Under contention they
 * use reservations: append a ticket, then take the tuple at that ticket's position ("Reserve" in TUPLES.md).
 * The store is 1 ms away, in simulated time.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import type { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { existsKey, heartbeatKey, prefixes } from "@weft/domain/core/sessions/SessionCells"
import { storeError as makeError } from "@weft/domain/internal/errors"
import { Operation } from "@weft/domain/unstable"
import * as Sessions from "@weft/domain/internal/Sessions"
import { Store } from "@weft/domain/Store"
import { LimitExceeded, type StoreError } from "@weft/domain/StoreError"
import * as FarStore from "@weft/domain/test/FarStore"
import { Situations } from "@weft/domain/test/Situations"
import * as Prng from "@weft/domain/testing/Prng"
import * as Sim from "@weft/domain/testing/Sim"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"

const bag = StoreTupleSpace.make("bag", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
const task = ["task", any] as const
const tasks = Array.from({ length: 160 }, (_, i) => i)

const addsTicket = ({ writes }: CommitRequest): boolean =>
  writes.some((write) => write._tag === "Append" && Buffer.from(write.value.bytes).includes("shown"))

/**
 * Whether a commit is a reservation. A waiting take also adds a ticket, but reads its session.
 */
const isReservation = (request: CommitRequest): boolean =>
  addsTicket(request) && !request.reads.some(({ key }) => key.startsWith(prefixes.exists))

type Step = Effect.Effect<unknown, StoreError, Store>
type Service = Store["Service"]
type Consume = (got: Array<number>, process: number) => Step

interface Options {
  /** The reply to every nth commit is lost. */
  readonly loseEvery?: number
  /** How many of the takers' processes die when they have written a ticket. */
  readonly dying?: number
  /** Runs in a process of its own, from before the first task is added. */
  readonly beside?: Step
  /** Starts before `beside`, in a process that dies when it has written a ticket. */
  readonly rival?: Step
  /** Adds the tasks. */
  readonly fill?: Step
  /** Changes the connection of each taker. It gets the stores of that taker and of another process. */
  readonly wrap?: (backend: Backend["Service"], stores: () => readonly [Service, Service]) => Backend["Service"]
}

const addMany = Effect.forEach(tasks, (i) => bag.out(["task", i]), { concurrency: "unbounded" })

/** Each process calls `consume` until all tasks have arrived. Checks that each arrives once, and that none is left. */
const drain = async (processes: number, consume: Consume, options: Options = {}) => {
  const { counts, open } = FarStore.make(options.rival === undefined ? isReservation : addsTicket, options.loseEvery)
  const got = Array.from({ length: processes }, (): Array<number> => [])
  const sim = Sim.make({ seed: 1 })
  const program = Effect.gen(function* () {
    const stores: ReadonlyArray<Service> = yield* Effect.forEach(got, (_, i) =>
      open(i < (options.dying ?? 0), (backend) => options.wrap?.(backend, () => [stores[i]!, other]) ?? backend)
    )
    const other = yield* open()
    const inOther = Effect.provideService(Store, other)
    for (const store of stores) {
      yield* Effect.provideService(Effect.andThen(Sessions.current(Store), bag.count(task)), Store, store)
    }
    if (options.rival !== undefined)
      yield* Effect.forkScoped(Effect.provideService(Effect.ignore(options.rival), Store, yield* open(true)))
    yield* Effect.forkScoped(inOther(options.beside ?? Effect.void))
    yield* Effect.sleep(100)
    yield* inOther(options.fill ?? addMany)
    const before = { calls: counts.calls, conflicts: counts.conflicts, millis: sim.elapsedMillis }
    for (const [i, store] of stores.entries()) {
      const consumer = Effect.forever(Effect.suspend(() => consume(got[i]!, i)))
      yield* Effect.forkScoped(Effect.provideService(Effect.ignore(consumer), Store, store))
    }
    while (got.flat().length < tasks.length && sim.elapsedMillis < 60_000) yield* Effect.sleep(5)
    const cost = {
      callsPerTask: (counts.calls - before.calls) / tasks.length,
      conflicts: counts.conflicts - before.conflicts,
      millis: sim.elapsedMillis - before.millis
    }
    expect(got.flat().sort((a, b) => a - b)).toEqual(tasks)
    expect(yield* inOther(bag.count(task))).toBe(0)
    return cost
  })
  const cost = await sim.run(Effect.scoped(program))
  return { ...cost, reservations: counts.reservations, priorities: counts.priorities, got }
}

const take: Consume = (got) => Effect.map(bag.take(task), ([, n]) => got.push(n))

const lease: Consume = (got) =>
  Effect.scoped(Effect.flatMap(bag.takeLeased(task), ({ done, tuple }) => Effect.map(done, () => got.push(tuple[1]))))

const poll: Consume = (got) =>
  Effect.flatMap(bag.takeIfPresent(task), (found) =>
    Option.isSome(found) ? Effect.succeed(got.push(found.value[1])) : Effect.never
  )

it.each([
  ["take", take],
  ["takeLeased", lease],
  ["takeIfPresent", poll]
])("%s: one process needs no reservation, and more processes are faster and keep the order", async (_, consume) => {
  const [one, four, many] = [await drain(1, consume), await drain(4, consume), await drain(16, consume)]
  expect(one.reservations).toBe(0)
  expect(four.millis).toBeLessThan(one.millis / 2)
  expect(many.millis).toBeLessThan(four.millis / 2)
  expect(many.conflicts).toBeLessThan(tasks.length / 4)
  expect(many.callsPerTask).toBeLessThan(one.callsPerTask + 2)
  for (const own of many.got) expect(own).toEqual(own.toSorted((a, b) => a - b))
})

it("a taker that waits for other tuples doesn't slow reservations down", async () => {
  const { conflicts, callsPerTask } = await drain(4, take, { beside: bag.take([any, -1]) })
  expect(conflicts).toBeLessThan(tasks.length / 10)
  expect(callsPerTask).toBeLessThan(6)
})

it("reservations leave a tuple to an earlier taker with another template, until its session ends", async () => {
  const arrived: Array<number> = []
  const consume: Consume = (got) => Effect.map(bag.take(task), ([, n]) => arrived.push(n) + got.push(n))
  await drain(4, consume, { rival: bag.take([any, 100]) })
  expect(arrived.at(-1)).toBe(100)
})

it("reservations find tuples whose backoff has ended at their old positions", async () => {
  const failing = StoreTupleSpace.make("bag", {
    tuple: Schema.Tuple([Schema.String, Schema.Int]),
    redeliverAfter: 2_000
  })
  const failSome = Effect.forEach([3, 40, 41, 90], (n) => failing.takeLeased(["task", n]))
  const inOrder = Effect.forEach(tasks, (i) => bag.out(["task", i]))
  const { got } = await drain(4, take, { fill: Effect.all([inOrder, Effect.scoped(failSome), Effect.sleep(2_100)]) })
  for (const own of got) expect(own).toEqual(own.toSorted((a, b) => a - b))
})

it("reservations skip expired tuples", async () => {
  const expiring = bag.out(["task", -1], { timeToLive: 1 })
  const fill = Effect.forEach(tasks, (i) => Effect.andThen(i % 40 === 9 ? expiring : Effect.void, bag.out(["task", i])))
  expect((await drain(4, take, { fill })).callsPerTask).toBeLessThan(7)
})

it("reservations skip the tuples that only share an index entry with their template", async () => {
  // An index has the same entry for `undefined` and for all objects.
  const Note = Schema.UndefinedOr(Schema.Struct({ text: Schema.String }))
  const notes = StoreTupleSpace.make("notes", { tuple: Schema.Tuple([Note, Schema.Int]) })
  const plain = [undefined, any] as const
  const add = (i: number) =>
    Effect.andThen(i === 150 ? notes.out([{ text: "" }, -1]) : Effect.void, notes.out([undefined, i]))
  const consume: Consume = (got) => Effect.map(notes.take(plain), ([, n]) => got.push(n))
  const { reservations } = await drain(4, consume, { fill: Effect.forEach(tasks, add, { concurrency: "unbounded" }) })
  expect(reservations).toBeGreaterThan(20)
})

it("takers that have waited continue with reservations, and don't delay the producer", async () => {
  const produce = Effect.forEach(tasks, (i) => bag.out(["task", i]), { concurrency: 8 })
  const { callsPerTask, priorities } = await drain(16, take, { beside: Effect.delay(produce, 200), fill: Effect.void })
  expect(priorities).toBe(0)
  expect(callsPerTask).toBeLessThan(15)
})

it("takeIfPresent and takeAll find the tasks behind those that reservations have reserved", async () => {
  const mixed: Consume = (got, process) => {
    if (process > 0) return take(got, process)
    const rest = Effect.map(bag.takeAll(task), (all) => got.push(...all.map(([, n]) => n)))
    return Effect.all([Effect.sleep(50), poll(got, 0), rest, Effect.never])
  }
  expect((await drain(4, mixed)).got[0]!.length).toBeGreaterThan(1)
})

it("takes lose no task if they are interrupted and replies are lost", async () => {
  let takes = 0
  const withTimeout: Consume = (got) =>
    Effect.forEach([0, 1, 2], () => Effect.timeoutOption(take(got, 0), (takes++ % 29) + 0.5), { concurrency: 3 })
  expect((await drain(4, withTimeout, { loseEvery: 11 })).reservations).toBeGreaterThan(20)
})

it("a taker whose session ends between its ticket and its take gets no task under that session", async () => {
  const moments = ["after the ticket", "before the commit of the take"] as const
  const situations = new Situations([...moments, "the cleanup comes before the take", "the cleanup comes later"])
  const prng = Prng.make(Prng.chooseSeed())
  const endSession = Effect.fnUntraced(function* ([taker, other]: readonly [Service, Service]) {
    const { id } = yield* Effect.provideService(Sessions.current(Store), Store, taker)
    const inOther = Effect.provideService(Store, other)
    yield* inOther(
      Operation.make(Store, "end", (tx) => [existsKey(id), heartbeatKey(id)].forEach((key) => tx.delete(key)))
    )
    const [cleanUp, isLate] = [inOther(Sessions.runCleanup(Store, id)), prng.chance(0.7)]
    situations.note(isLate ? "the cleanup comes later" : "the cleanup comes before the take")
    yield* isLate ? Effect.forkDetach(Effect.delay(cleanUp, prng.between(1, 12))) : cleanUp
  }, Effect.orDie)
  const wrap: Options["wrap"] = (backend, stores) => {
    let next: (typeof moments)[number] | undefined
    const endIf = (moment: (typeof moments)[number]) =>
      Effect.suspend(() => {
        if (next !== moment) return Effect.void
        next = undefined
        situations.note(moment)
        return endSession(stores())
      })
    const commit: typeof backend.commit = Effect.fnUntraced(function* (requests) {
      yield* endIf("before the commit of the take")
      const replies = yield* backend.commit(requests)
      if (requests.some(isReservation) && prng.chance(0.2)) next = prng.pick(moments)
      yield* endIf("after the ticket")
      return replies
    })
    return { ...backend, commit }
  }
  // A task counts when its work begins. The cleanup would give a lease under an ended session to a second worker.
  const work: Consume = (got) =>
    Effect.scoped(
      Effect.flatMap(bag.takeLeased(task), ({ done, tuple }) => {
        got.push(tuple[1])
        return Effect.delay(done, 10)
      })
    )
  for (const consume of [work, take]) await drain(8, consume, { wrap })
  situations.assertAllReached()
})

it("a reservation leaves no ticket behind if the store refuses to read its position", async () => {
  const tooLarge = makeError(new LimitExceeded({ message: "Too large", limit: "answerBytes", max: 0, actual: 1 }))
  let refusals = 0
  const wrap: Options["wrap"] = (backend) => {
    let reservations = 0
    let isRefusing = false
    return {
      ...backend,
      commit: (requests) => {
        isRefusing = requests.some(isReservation) && ++reservations % 8 === 3
        return backend.commit(requests)
      },
      read: (request) => {
        // A position is read from three ranges of tickets, one of tuples, and one of backoffs.
        if (!isRefusing || request.ranges.length !== 5) return backend.read(request)
        refusals++
        return Effect.fail(tooLarge)
      }
    }
  }
  await drain(4, take, { wrap })
  expect(refusals).toBeGreaterThan(3)
})

it("a task that was reserved for a dead process goes to another", async () => {
  expect((await drain(4, take, { dying: 2 })).millis).toBeGreaterThan(5_000)
})

it("a waiting taker with a wider template holds back only the tuple that it is owed", () =>
  Effect.gen(function* () {
    const { open } = FarStore.make(addsTicket)
    // This process stops when it has written its ticket, so it takes nothing.
    yield* Effect.forkScoped(Effect.provideService(bag.take([any, any]), Store, yield* open(true)))
    yield* Effect.sleep(100)
    const others = Effect.gen(function* () {
      for (const name of ["due", "free", "more"]) yield* bag.out([name, 1])
      expect(yield* bag.takeIfPresent(["free", any])).toEqual(Option.some(["free", 1]))
      expect(yield* bag.takeAll(["more", any])).toEqual([["more", 1]])
      expect(yield* bag.takeIfPresent(["due", any])).toEqual(Option.none())
    })
    yield* Effect.provideService(others, Store, yield* open())
  }).pipe(Effect.scoped, (program) => Sim.make({ seed: 1 }).run(program)))
