/**
 * Faults between the two commits of a take that reserves (`reservations.ts`), and what competition costs. Two servers are
 * 1 ms away from the store, in simulated time.
 */
import { Effect, Fiber, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DMap, Sessions, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { commitUnknown, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { until } from "@weft/domain/test/until"
import { Collections } from "@weft/server"
import { is } from "@weft/tuplespace/TupleSpace"
import { type SimulatedApi, withApi } from "../../packages/server/test/support/simulatedApi.ts"
import type { Step } from "../outages/table.ts"
import { type Handler, items, jobs, type Kind, tuples } from "./kinds.ts"

const values = Array.from({ length: 240 }, (_, i) => `${i}`)

/** Whether a commit writes the cleanup action of a reservation. While there is a backlog, each ticket is one. */
const isReservation = ({ writes }: CommitRequest): boolean =>
  writes.some(
    (write) =>
      "value" in write && /"kind":"(moveBack|reservedJobs|ticket)"/.test(Buffer.from(write.value.bytes).toString())
  )

type Fault = Effect.Effect<unknown, any, any>

const setUp = Effect.fnUntraced(function* (site: SimulatedApi, kind: Kind, api: { readonly work: any }) {
  const counts = { reservations: [0, 0], commits: 0, conflicts: 0 }
  const runs: Array<string> = []
  /** The first server or process. While it is dead or cut off, `instead` replaces its calls of the store. */
  const first: { instead?: Effect.Effect<never, StoreError> | undefined; skips: number; fault?: Fault | undefined } = {
    skips: 0
  }
  const watched = (server: number) => (store: Backend["Service"]) => {
    const unlessDead = <A, E>(call: Effect.Effect<A, E>): Effect.Effect<A, E | StoreError> =>
      Effect.suspend((): Effect.Effect<A, E | StoreError> => (server === 0 && first.instead) || call)
    const commit = Effect.fnUntraced(function* (requests: ReadonlyArray<CommitRequest>) {
      const replies = yield* unlessDead(store.commit(requests))
      for (const { _tag } of replies) counts[_tag === "Committed" ? "commits" : "conflicts"]++
      if (!requests.some((each, i) => isReservation(each) && replies[i]!._tag === "Committed")) return replies
      counts.reservations[server]!++
      const { fault } = first
      if (server !== 0 || fault === undefined || first.skips-- > 0) return replies
      first.fault = undefined
      yield* fault
      return yield* unlessDead(Effect.succeed(replies))
    })
    const read: typeof store.read = (request) => unlessDead(store.read(request))
    const outcome: typeof store.outcome = (id) => unlessDead(store.outcome(id))
    // The cast is right, because each fault has got its store.
    return { ...store, commit, outcome, read } as Backend["Service"]
  }
  const stores = [yield* site.serve("s0", 1, watched(0)), yield* site.serve("s1", 1, watched(1))]
  const local = (step: Step) => site.local(step) as Effect.Effect<any, unknown>
  yield* local(Tx.transact(Effect.forEach(values, (value) => kind.put(api.work, value))))
  const note: Handler = ({ number, value }) => Effect.sync(() => runs.push(`${value} #${number}`))
  const connect = Effect.fnUntraced(function* (servers: ReadonlyArray<string>) {
    const client = yield* site.connect(servers)
    const { work } = Collections.remote<any>(api)
    const start = (handler = note, prefetch = 0) =>
      client.start(kind.worker(work, handler, { concurrency: 4, prefetch }))
    return { host: client.host, start }
  })
  const startOn = (server: string, handler = note) => Effect.flatMap(connect([server]), ({ start }) => start(handler))
  const untilRuns = (count: number, seconds: number) =>
    until(() => runs.length >= count, { pause: Effect.sleep(10), maxPauses: 100 * seconds, what: `${count} runs` })
  return {
    connect,
    counts,
    local,
    note,
    runs,
    startOn,
    untilRuns,
    inProcess: (i: number, step: Step) => Effect.forkChild(Effect.provideService(step, Store, stores[i]!)),
    /** Lets both servers compete until they reserve, and stops their workers. */
    compete: Effect.gen(function* () {
      const workers = [yield* startOn("s0"), yield* startOn("s1")]
      yield* until(() => Math.min(...counts.reservations) > 0, {
        pause: Effect.sleep(1),
        maxPauses: 5_000,
        what: "reservations"
      })
      yield* Effect.andThen(Fiber.interruptAll(workers), Effect.sleep(100))
    }),
    /** Runs `fault` when a reservation of the first server has committed, before that server learns of it. */
    afterReservation: (fault: Fault, skips = 0) => Object.assign(first, { fault, skips }),
    kill: Effect.sync(() => {
      first.instead = Effect.never
      site.network.kill(site.world.hosts.find(({ name }) => name === "s0")!)
    }),
    /** Loses a reply, and cuts the first server off from the store for a minute. */
    outage: Effect.gen(function* () {
      first.instead = Effect.fail(unavailable("Down"))
      yield* Effect.forkDetach(
        Effect.delay(
          Effect.sync(() => (first.instead = undefined)),
          "1 minute"
        )
      )
      return yield* lostReply
    }),
    /** Drains the rest through the second server. Each value must have had one delivery. */
    expectAllWithin: Effect.fnUntraced(function* (seconds: number, expected: ReadonlyArray<string> = values) {
      yield* until(() => first.fault === undefined, { pause: Effect.sleep(1), maxPauses: 5_000, what: "the fault" })
      yield* startOn("s1")
      yield* Effect.andThen(untilRuns(expected.length, seconds), Effect.sleep(100))
      expect(runs.toSorted()).toEqual(expected.map((value) => `${value} #1`).toSorted())
      first.instead = undefined
    })
  }
})

type Stage = Effect.Success<ReturnType<typeof setUp>>

const lostReply = Effect.fail(commitUnknown("The reply was lost", { client: "", sequence: 0 }))

/** Less than a lease, so that no end of a session has helped. */
const soon = 5
/** As for the items of a dead worker. */
const afterLease = 30

describe.each(Object.entries({ items, tuples, jobs }))("%s", (kindName, kind) => {
  const api = { work: kind.make({ value: Schema.String }) }
  const onStage = (test: (stage: Stage, site: SimulatedApi) => Effect.fn.Return<void, unknown, any>) => () =>
    withApi<void>(api, function* (site) {
      yield* test(yield* setUp(site, kind, api), site)
    } as Parameters<typeof withApi<void>>[1])

  describe("a client's reservation costs no delivery", () => {
    it(
      "if its reply is lost",
      onStage(function* ({ afterReservation, compete, expectAllWithin, startOn }) {
        yield* compete
        afterReservation(lostReply)
        yield* startOn("s0")
        yield* expectAllWithin(soon)
      })
    )

    it(
      "if its server dies",
      onStage(function* ({ afterReservation, compete, connect, expectAllWithin, kill }) {
        yield* compete
        afterReservation(kill)
        yield* (yield* connect(["s0", "s1"])).start()
        yield* expectAllWithin(soon)
      })
    )

    // Workers that compete for tuples don't prefetch.
    it.each(kindName === "tuples" ? [] : ["its reply is lost", "its server dies"])(
      "if it is a prefetch, and %s",
      (fault) =>
        onStage(function* ({ afterReservation, compete, connect, counts, expectAllWithin, kill, note, runs }) {
          yield* compete
          const [before, reservations] = [runs.length, counts.reservations[0]!]
          yield* (yield* connect(["s0", "s1"])).start(note, 384)
          const hasPrefetched = () => runs.length - before > 4 * (counts.reservations[0]! - reservations + 1)
          yield* until(hasPrefetched, { pause: Effect.sleep(1), maxPauses: 1_000, what: "a prefetch" })
          afterReservation(fault === "its server dies" ? kill : lostReply)
          yield* expectAllWithin(soon)
        })()
    )

    it(
      "if its server dies, and its worker stops",
      onStage(function* ({ afterReservation, compete, connect, expectAllWithin, kill }) {
        yield* compete
        afterReservation(Effect.map(kill, () => worker.interruptUnsafe()))
        const worker = yield* (yield* connect(["s0", "s1"])).start()
        yield* expectAllWithin(soon)
      })
    )

    it(
      "if its server and its client die",
      onStage(function* ({ afterReservation, compete, connect, expectAllWithin, kill }, { network }) {
        yield* compete
        const client = yield* connect(["s0"])
        afterReservation(Effect.map(kill, () => network.kill(client.host)))
        yield* client.start()
        yield* expectAllWithin(afterLease)
      })
    )
  })

  describe("the reservation of a local `process` costs no delivery", () => {
    const processOne = ({ inProcess, note }: Stage) => inProcess(0, kind.ways.process!(api.work, note))

    it(
      "if its process dies",
      onStage(function* (stage) {
        yield* stage.compete
        stage.afterReservation(stage.kill)
        yield* processOne(stage)
        yield* stage.expectAllWithin(afterLease)
      })
    )

    it(
      "if its caller is interrupted, and its reply is lost",
      onStage(function* (stage) {
        yield* stage.compete
        stage.afterReservation(
          Effect.andThen(
            Effect.sync(() => taker.interruptUnsafe()),
            lostReply
          )
        )
        const taker = yield* processOne(stage)
        yield* stage.expectAllWithin(soon)
      })
    )
  })

  if (kindName !== "jobs")
    it.each(["a lost reply", "an outage", "a stop"] as const)(
      "the reservation of a worker's slots costs no delivery after %s",
      (fault) =>
        onStage(function* ({ afterReservation, compete, expectAllWithin, inProcess, note, outage }) {
          yield* compete
          const faults = {
            "a lost reply": lostReply,
            "an outage": outage,
            "a stop": Effect.sync(() => worker.interruptUnsafe())
          }
          // The first takes of the slots are their own.
          afterReservation(faults[fault], 6)
          const work = kind.worker(api.work, note, { concurrency: 4, prefetch: 0 })
          const worker: Fiber.Fiber<unknown, unknown> = yield* inProcess(
            0,
            Effect.provideService(work, Sessions.Lease, "1 hour")
          )
          yield* expectAllWithin(fault === "an outage" ? 90 : soon)
        })()
    )

  if (kindName === "jobs")
    it(
      "a job that is cancelled while it is reserved does not start",
      onStage(function* ({ afterReservation, compete, expectAllWithin, local, startOn }) {
        yield* compete
        const expected = [...values]
        const cancel = Effect.flatMap(api.work.list("active"), ([job]: Array<any>) => {
          expected.splice(expected.indexOf(job.value.value), 1)
          return api.work.cancel(job.id)
        })
        afterReservation(local(cancel))
        yield* startOn("s0")
        yield* expectAllWithin(soon, expected)
      })
    )

  if (kindName === "jobs")
    it(
      "a job that a prefetch has only reserved uses up nothing of its group's rate",
      onStage(function* ({ compete, connect, local, note, untilRuns }) {
        yield* compete
        const group = { key: "rated", concurrency: 3, rateLimit: { max: 3, per: "1 hour" } }
        yield* local(api.work.addMany(["a", "b", "c"].map((value) => ({ value, group }))))
        for (const server of ["s0", "s1"]) yield* (yield* connect([server])).start(note, 384)
        yield* untilRuns(values.length + 3, soon)
      })
    )

  if (kindName === "items")
    it(
      "a clear of several transactions removes reserved items",
      onStage(function* ({ afterReservation, compete, local, runs, startOn }) {
        yield* compete
        const before = runs.length
        afterReservation(local(Effect.andThen(api.work.offerAll(Array(1_024).fill("more")), api.work.clear)))
        yield* Effect.andThen(startOn("s0"), Effect.sleep(200))
        expect([runs.length, yield* local(api.work.size)]).toEqual([before, 0])
      })
    )

  it(
    "one server never reserves, and needs one commit for the slots of a worker",
    onStage(function* ({ counts, startOn, untilRuns }) {
      yield* Effect.all([startOn("s0"), startOn("s0")])
      yield* untilRuns(200, soon)
      expect([counts.reservations, counts.conflicts]).toEqual([[0, 0], 0])
      expect(counts.commits).toBeLessThan(200 / 3)
    })
  )

  it(
    "two servers need two commits for them, and soon stop conflicting",
    onStage(function* ({ counts, startOn, untilRuns }) {
      yield* Effect.all([startOn("s0"), startOn("s1")])
      yield* untilRuns(200, soon)
      expect(counts.conflicts).toBeLessThan(12)
      expect(counts.commits).toBeLessThan((2 * 200) / 3)
    })
  )

  if (kindName === "items")
    it(
      "takes in transactions take turns, and so rarely conflict",
      onStage(function* ({ counts, inProcess, runs, untilRuns }) {
        const done = DMap.make("done", { key: Schema.String, value: Schema.Boolean })
        const take = Tx.transact(Effect.tap(api.work.take as Effect.Effect<string>, (value) => done.set(value, true)))
        const loop = Effect.forever(Effect.flatMap(take, (value) => Effect.sleep(3 + (runs.push(value) % 7))))
        for (const process of [0, 0, 0, 0, 1, 1, 1, 1]) yield* inProcess(process, loop)
        yield* untilRuns(200, soon)
        expect(counts.conflicts).toBeLessThan(20)
      })
    )
})

it("a client that can read none of the tuples behind a waiting taker does not keep reserving them", () => {
  const api = { work: tuples.make({ value: Schema.String }) }
  const ofClient = { work: tuples.make({ value: Schema.String.check(Schema.makeFilter((text) => text === "other")) }) }
  return withApi(api, function* (site) {
    const { counts, inProcess, note, runs } = yield* setUp(site, tuples, api)
    yield* inProcess(1, api.work.take([is(Schema.String.check(Schema.makeFilter(() => false)))]))
    const client = yield* site.connect("s0", {}, ofClient)
    yield* client.start(tuples.worker(Collections.remote<any>(ofClient).work, note, { concurrency: 4 }))
    yield* Effect.sleep("8 seconds")
    const before = counts.reservations[0]
    yield* Effect.sleep("1 second")
    expect(before).toBeGreaterThan(0)
    expect([runs, counts.reservations[0]]).toEqual([[], before])
  } as Parameters<typeof withApi<void>>[1])
})
