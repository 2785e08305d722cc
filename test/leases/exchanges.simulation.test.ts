/** A client's ends and takes share calls. That must change nothing but their cost. */
import { Context, Effect, Fiber, identity, Redacted, Schedule, Schema, SchemaGetter } from "effect"
import * as RpcClient from "effect/rpc/RpcClient"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import { describe, expect, it } from "vitest"
import { DJobs, Lock, Migrations, Store, Tx } from "@weft/domain"
import { ClientSessions } from "@weft/domain/internal"
import { unavailable } from "@weft/domain/internal/errors"
import { Collections } from "@weft/server"
import * as Permissions from "@weft/server/Permissions"
import { Remote } from "../../packages/server/src/client/Remote.ts"
import type { LocalJobs } from "../../packages/server/src/collections/jobs/jobs.ts"
import { tcpTransport } from "../../packages/server/src/client/transport/nodeTransports.ts"
import { takenIn } from "../../packages/server/src/collections/leases/exchanges.ts"
import { wire } from "../../packages/server/src/protocol/Wire.ts"
import { tokenOf } from "../../packages/server/test/client/simulation/Cluster.ts"
import { type SimulatedApi, withApi } from "../../packages/server/test/support/simulatedApi.ts"
import type { Step } from "../outages/table.ts"
import { type Handler, items, jobs, type Kind, tuples } from "./kinds.ts"
import { outcomeOf } from "./Site.ts"

const numbers = (length: number) => Array.from({ length }, (_, i) => `${i}`)
const locks = Lock.make("locks")

/** A caller with a header of its own gets exchanges of one item. */
const alone = RpcClient.withHeaders({ alone: "yes" })

/** A server that is 1 ms away from its store, and a client with the API `ofClient`. */
const setUp = Effect.fnUntraced(function* (site: SimulatedApi, kind: Kind, api: any, ofClient = api) {
  const store = { isDown: () => false }
  yield* site.serve("one", 1, (own) => ({
    ...own,
    commit: (requests) =>
      Effect.suspend(() => (store.isDown() ? Effect.fail(unavailable("Down")) : own.commit(requests)))
  }))
  const client = yield* site.connect("one", {}, ofClient)
  const remote: any = Collections.remote(ofClient)
  const local = (step: Step) => site.local(step) as Effect.Effect<any, unknown>
  const started: Array<string> = []
  return {
    client,
    local,
    remote,
    started,
    store,
    start: (step: Step) => client.start(step as Effect.Effect<any, unknown>),
    put: (values: ReadonlyArray<string>) =>
      local(Tx.transact(Effect.forEach(values, (value) => kind.put(api.work, value)))),
    /** Records each delivery, and then runs `handler`. */
    noting:
      (handler: Handler = () => Effect.sleep(100)): Handler =>
      (delivery) => {
        started.push(`${delivery.value.trim()} ${delivery.number}`)
        return handler(delivery)
      },
    exchanges: () => client.requests.filter(({ tag }) => /\.(lease|end|acknowledge)$/.test(tag))
  }
})

type Stage = Effect.Success<ReturnType<typeof setUp>>

/** Sends the exchanges of one session by hand. */
const byHand = Effect.fnUntraced(function* ({ client }: Pick<Stage, "client">) {
  const { call, session: sessionOf } = yield* client.use(Effect.service(Remote))
  const session = yield* Effect.tap(Effect.delay(sessionOf(), 100), ({ opened }) => opened)
  const defaults = { template: '[{"a":1}]', holder: "handler", ends: [], want: 0 }
  // A receipt does not keep the hint `mayPrefetch`.
  return (rpc: string, sequence: number, fields: object) =>
    Effect.map(
      session.run(call(`work.${rpc}`, { ...defaults, id: { series: "a", sequence }, ...fields })),
      (response: any) => ({ ...response, mayPrefetch: undefined })
    )
})

const decodePayload = Effect.runSync(
  Effect.provide(
    RpcSerialization.useSync(({ codecFor }) => Schema.decodeUnknownSync(wire<any>(codecFor(Schema.Json)))),
    tcpTransport({}).serialization
  )
)
const wantOf = ({ payload }: { readonly payload: unknown }): number => decodePayload(payload).want

const succeeded = ({ lease }: any) => ({ lease, end: { _tag: "Succeeded", result: undefined } })
const cancelled = ({ lease }: any) => ({ lease, end: { _tag: "Cancelled" } })

describe.each(Object.entries({ items, tuples, jobs }))("exchanges of %s", (kindName, kind) => {
  const api = { locks, work: kind.make({ value: Schema.String }) }
  const older = { locks, work: kind.make({ value: Schema.String.check(Schema.isPattern(/^\d/)) }) }
  const process = kind.ways.process!
  const onStage = <A>(
    test: (stage: Stage, site: SimulatedApi) => Effect.fn.Return<A, unknown, any>,
    setting?: Parameters<typeof withApi>[2]
  ) =>
    withApi(
      api,
      function* (site) {
        return yield* test(yield* setUp(site, kind, api, older), site)
      },
      setting
    )

  const troubles: Record<string, { values: Array<string>; handler?: Handler; leaves?: true }> = {
    "an unreadable value": { values: ["0", "new", "2", "3", "4"] },
    "values that are too large together": { values: numbers(4).map((n) => n.padEnd(n === "0" ? 1 : 100_000)) },
    "a failing handler": { values: numbers(4), handler: ({ value }) => Effect.fromNullishOr(value === "1" ? null : 0) },
    "a lease that has ended": {
      values: numbers(4),
      handler: ({ done, value }) => (value === "1" ? done : Effect.void)
    },
    "a taker that leaves before": { values: numbers(4), leaves: true }
  }

  it.each(Object.entries(troubles))("%s changes nothing for the others", async (_, trouble) => {
    const play = (wrap: (step: Step) => Step) =>
      onStage(
        function* ({ noting, put, remote, start, started }) {
          const call = wrap(process(remote.work, noting(trouble.handler)))
          const fill = Effect.forEach(trouble.values, (value) => put([value]))
          if (!trouble.leaves) yield* fill
          const takers = yield* Effect.replicateEffect(start(call), 4)
          if (trouble.leaves) yield* Effect.andThen(Effect.delay(Fiber.interrupt(takers[1]!), 100), fill)
          const outcomes = (yield* Fiber.awaitAll(takers)).map((exit) => String(outcomeOf(exit)))
          return { outcomes: outcomes.toSorted(), started }
        },
        { limits: { valueBytes: 200_000, requestBytes: 250_000 } }
      )
    const shared = await play(identity)
    expect(shared.started.length).toBeGreaterThanOrEqual(3)
    expect(shared).toEqual(await play(alone))
  })

  it("a taker that leaves at any moment of a shared take costs no item its position or a delivery", async () => {
    for (let millis = 0; millis < 10; millis++)
      await onStage(function* ({ client, local, noting, put, remote, start, started }, { network }) {
        yield* put(numbers(6))
        yield* Fiber.join(yield* start(process(remote.work, () => Effect.void)))
        network.latencies.set(client.host.name, 5)
        const hold = noting(() => Effect.never)
        const takers = yield* Effect.replicateEffect(start(process(remote.work, hold)), 4)
        yield* Effect.delay(Fiber.interrupt(takers[1]!), millis)
        yield* Effect.sleep(100)
        yield* local(process(api.work, noting()))
        expect(started, `after ${millis} ms`).toEqual(["1 1", "2 1", "3 1", "4 1"])
      })
  })

  it.each(["a backlog", "a burst"])("a worker of 16 slots needs few calls for %s, and keeps the order", (load) =>
    onStage(function* ({ client, noting, put, remote, start, started }) {
      if (load === "a backlog") yield* put(numbers(320))
      yield* start(kind.worker(remote.work, noting(), { concurrency: 16 }))
      if (load === "a burst") yield* Effect.delay(put(numbers(320)), 100)
      yield* Effect.sleep(3_000)
      expect(started).toEqual(numbers(320).map((n) => `${n} 1`))
      // Slots that have waited for tuples start one by one, and so end at different times.
      if (load === "a backlog" || kindName !== "tuples")
        expect(client.sent.filter((tag) => tag === "work.end").length).toBeLessThan(24)
      expect(client.sent.filter((tag) => tag === "work.lease").length).toBeLessThan(kindName === "tuples" ? 40 : 5)
    })
  )

  it("takers that keep timing out don't starve a worker", () =>
    onStage(function* ({ noting, put, remote, start, started }) {
      yield* start(kind.worker(remote.work, noting(), { concurrency: 4 }))
      const poll = Effect.forever(
        Effect.timeoutOption(
          process(remote.work, () => Effect.never),
          2
        )
      )
      yield* Effect.delay(Effect.replicateEffect(Effect.delay(start(poll), 1), 3), 100)
      for (const value of numbers(3)) yield* Effect.andThen(put([value]), Effect.sleep(40))
      expect(started).toHaveLength(3)
    }))

  it("a distant worker with free slots gets each item of a trickle without a further round trip", () =>
    onStage(function* ({ client, noting, put, remote, start, started }, { network }) {
      network.latencies.set(client.host.name, 25)
      yield* start(
        kind.worker(
          remote.work,
          noting(() => Effect.void),
          { concurrency: 16 }
        )
      )
      const isLate = yield* Effect.forEach(numbers(40), (value) =>
        Effect.map(Effect.andThen(put([value]), Effect.sleep(38)), () => !started.includes(`${value} 1`))
      )
      expect(isLate.slice(20)).not.toContain(true)
    }))

  it("a value is decoded with the services of the client's Layer", () => {
    const Suffix = Context.Reference("Suffix", { defaultValue: () => "" })
    const decode = SchemaGetter.transformEffect((text: string) => Effect.map(Suffix, (suffix) => text + suffix))
    const value = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode, encode: SchemaGetter.passthrough() }))
    const ofClient = { work: kind.make({ value }) }
    return onStage(function* ({ noting, put, started }, { connect }) {
      const { use } = yield* Effect.provideService(connect("one", {}, ofClient), Suffix, "!")
      yield* Effect.andThen(put(["0"]), use(process(Collections.remote<any>(ofClient)["work"], noting())))
      expect(started).toEqual(["0! 1"])
    })
  })

  it("a worker continues after a full response in which the server could read nothing", () =>
    withApi(older, function* (site) {
      const { noting, put, remote, start, started } = yield* setUp(site, kind, api, older)
      yield* put(["0", "1", "new".padEnd(1_100_000), "2".padEnd(1_100_000), "3", "4"])
      yield* start(kind.worker(remote.work, noting(), { concurrency: 2 }))
      yield* Effect.sleep(3_000)
      expect(started).toEqual(numbers(5).map((n) => `${n} 1`))
    }))

  it("a failure is sent alone, because the server may take long over it", () =>
    onStage(function* ({ client, put, remote, start }) {
      yield* put(numbers(4))
      const handler: Handler = ({ value }) => Effect.fromNullishOr(value === "1" ? null : 0)
      yield* Effect.andThen(start(kind.worker(remote.work, handler, { concurrency: 4 })), Effect.sleep(90))
      expect(client.requests.filter(({ tag }) => tag === "work.end").map(wantOf)).toEqual([0, 3])
    }))

  it("a worker under a lock names that lock in each call that takes, and needs one call for an item", () =>
    onStage(function* ({ exchanges, noting, put, remote, start, started }) {
      yield* put(numbers(20))
      yield* start(remote.locks.write("/a").withLock(kind.worker(remote.work, noting(), { concurrency: 2 })))
      yield* Effect.sleep(2_000)
      expect(started).toHaveLength(20)
      expect(exchanges().length).toBeLessThan(30)
      const takes = exchanges().filter((request) => wantOf(request) > 0)
      expect(takes.length).toBeGreaterThanOrEqual(20)
      for (const { headers } of takes) expect(headers.map(([name]) => name)).toContain("weft-fences")
    }))

  it("a response has a bounded size, and a client then asks for fewer items", () =>
    onStage(function* (stage) {
      const { exchanges, noting, put, remote, start, started } = stage
      yield* put(numbers(12).map((n) => n.padEnd(800_000)))
      expect(yield* (yield* byHand(stage))("lease", 1, { want: 8 })).toMatchObject({ taken: [{}, {}], isFull: true })
      yield* start(kind.worker(remote.work, noting(), { concurrency: 16 }))
      yield* Effect.sleep(1_000)
      expect(started).toHaveLength(10)
      expect(Math.max(...exchanges().map(wantOf).slice(3))).toBeLessThanOrEqual(4)
    }))

  it("a retry gets the same response, and a sealed or late copy takes nothing", () =>
    onStage(function* (stage) {
      yield* stage.put(numbers(6))
      const send = yield* byHand(stage)
      const first = yield* send("lease", 1, { want: 3 })
      expect(yield* send("lease", 1, { want: 3 })).toEqual(first)
      expect((yield* send("end", 1, { keep: 2, want: 2 })).taken).toEqual(first.taken.slice(0, 2))
      const next = send("end", 2, { ends: first.taken.map(succeeded), want: 1 })
      const second = yield* next
      expect(second).toMatchObject({ ended: [true, true, false], taken: [{}] })
      expect(yield* next).toEqual(second)
      yield* send("end", 3, { keep: 0 })
      for (const sequence of [1, 3]) expect((yield* send("lease", sequence, { want: 1 })).taken).toEqual([])
      yield* stage.local(process(api.work, stage.noting()))
      expect(stage.started).toEqual(["3 1"])
    }))

  it("a retry that waits behind another taker gets the item that its first copy has taken", () =>
    onStage(function* (stage) {
      const send = yield* byHand(stage)
      const copy = Effect.delay(Effect.forkChild(send("lease", 1, { want: 1 })), 100)
      const first = yield* copy
      yield* Effect.delay(stage.start(process(stage.remote.work, stage.noting())), 100)
      const second = yield* copy
      yield* Effect.delay(stage.put(["0"]), 100)
      expect(yield* Effect.timeout(Fiber.join(second), 2_000)).toEqual(yield* Fiber.join(first))
    }))

  it("refuses repeated and overlong names, and ignores those of another session", () =>
    onStage(function* (stage, { connect }) {
      yield* stage.put(["0"])
      const send = yield* byHand(stage)
      const [taken] = (yield* send("lease", 1, { want: 1 })).taken
      for (const other of [taken, { lease: "a".repeat(8_000) }]) {
        const refusal = yield* Effect.exit(send("end", 2, { ends: [taken, other].map(succeeded) }))
        expect(outcomeOf(refusal)).toBe("InvalidInput")
      }
      const ends = [taken, { lease: "?" }].map(succeeded)
      const stranger = yield* byHand({ client: yield* connect("one") })
      expect((yield* stranger("end", 1, { ends })).ended).toEqual([false, false])
      expect((yield* send("end", 2, { ends })).ended).toEqual([true, false])
    }))

  it("a server that a migration has fenced off ends leases, and begins none", () =>
    onStage(function* (stage) {
      yield* stage.put(numbers(2))
      const send = yield* byHand(stage)
      const { taken } = yield* send("lease", 1, { want: 1 })
      const newer = kind.make({ value: Schema.Literal("migrated"), migratesFrom: Schema.String })
      yield* stage.local(Migrations.migrate(newer))
      expect(yield* send("end", 2, { ends: taken.map(succeeded), want: 1 })).toMatchObject({ ended: [true], taken: [] })
      // A take would have set the job aside as unreadable.
      if (kindName === "jobs") expect(yield* stage.local(newer.counts)).toMatchObject({ waiting: 1 })
      yield* Effect.timeout(stage.local(process(newer, stage.noting())), 500)
      expect(stage.started).toEqual(["migrated 1"])
    }))

  it("a server at its limit of calls ends leases, and begins none", () =>
    onStage(
      function* (stage) {
        yield* stage.put(numbers(2))
        const send = yield* byHand(stage)
        const { taken } = yield* send("lease", 1, { want: 1 })
        yield* Effect.forkChild(stage.local(locks.write("/a").withLock(Effect.never)))
        const wait = stage.start(stage.remote.locks.write("/a").withLock(Effect.void))
        yield* Effect.replicateEffect(Effect.delay(wait, 100), 3)
        const response = yield* Effect.delay(send("end", 2, { ends: taken.map(succeeded), want: 1 }), 100)
        expect(response).toMatchObject({ ended: [true], taken: [] })
      },
      { server: { maxCalls: 3 } }
    ))

  it("a user without the permission can end no lease with a success, and takes nothing beside a requeue", () =>
    onStage(
      function* (stage) {
        yield* stage.put(["0"])
        yield* stage.local(Permissions.permissions.set("ada", { read: ["work"], write: ["other"] }))
        const send = yield* byHand(stage)
        const lease = { lease: "none" }
        const response = yield* send("end", 1, { ends: [cancelled(lease)], want: 1 })
        expect(response).toMatchObject({ ended: [false], taken: [] })
        const refusal = yield* Effect.exit(send("end", 2, { ends: [succeeded(lease)], want: 1 }))
        expect(outcomeOf(refusal)).toBe("Denied MissingPermission")
      },
      { user: "ada", server: { users: { ada: Redacted.make(tokenOf("ada")) } } }
    ))

  it("a user gets something by a prefetch only with the permission", () =>
    onStage(
      function* (stage) {
        const allow = (write: string) =>
          stage.local(Permissions.permissions.set("ada", { read: ["work"], write: [write] }))
        yield* Effect.andThen(stage.put(numbers(2)), allow("other"))
        const send = yield* byHand(stage)
        const prefetch = { want: 1, isPrefetch: true }
        expect(outcomeOf(yield* Effect.exit(send("lease", 1, prefetch)))).toBe("Denied MissingPermission")
        expect(takenIn(yield* send("end", 2, prefetch))).toEqual([])
        yield* Effect.andThen(allow("work"), Effect.sleep(100))
        expect(takenIn(yield* send("lease", 3, prefetch))).toHaveLength(1)
      },
      { user: "ada", server: { users: { ada: Redacted.make(tokenOf("ada")) } } }
    ))

  if (kindName === "items")
    it.each([0, 1])("a prefetch with %i ends that fails in an outage costs no delivery, and stops no worker", (ends) =>
      onStage(function* ({ exchanges, noting, put, remote, start, started, store }) {
        const hasSent = (test: (payload: any) => boolean) =>
          exchanges().some(({ payload }) => test(decodePayload(payload)))
        let [hasFailed, isSealed] = [false, false]
        store.isDown = () => {
          if (started.length < 32 || isSealed) return false
          hasFailed ||= hasSent((sent) => sent.isPrefetch === true && sent.ends.length === ends)
          isSealed = hasSent(({ keep }) => keep === 0)
          return hasFailed && !isSealed
        }
        yield* put(numbers(80))
        yield* start(
          kind.worker(
            remote.work,
            noting(() => Effect.sleep(0.1))
          )
        )
        yield* Effect.sleep(5_000)
        expect([isSealed, started]).toEqual([true, numbers(80).map((n) => `${n} 1`)])
      })
    )

  if (kindName !== "jobs")
    it("a prefetch ends before a value of over half the store's limit", () =>
      onStage(
        function* (stage) {
          yield* stage.put(["0", "1".padEnd(3_500), "2", "3"])
          const send = yield* byHand(stage)
          expect(takenIn(yield* send("end", 1, { want: 3, isPrefetch: true }))).toHaveLength(1)
        },
        { limits: { valueBytes: 6_000 } }
      ))

  /** Returns how many pieces of endless work each of four workers runs, after eight have arrived. */
  const spread = (count: number, gapMillis: number) =>
    onStage(function* ({ put, remote }, { connect }) {
      const running = [0, 0, 0, 0]
      for (const i of running.keys()) {
        const handler = () =>
          Effect.andThen(
            Effect.sync(() => running[i]!++),
            Effect.never
          )
        yield* (yield* connect("one", {}, older)).start(
          kind.worker(remote.work, handler, { concurrency: 10, grace: 0 })
        )
      }
      yield* Effect.replicateEffect(Effect.delay(put(numbers(count)), gapMillis), 8 / count)
      return yield* Effect.delay(
        Effect.sync(() => [...running]),
        100
      )
    })

  const arrivals = {
    items: [
      [1, 100],
      [8, 100]
    ],
    jobs: [
      [1, 100],
      [1, 170],
      [1, 280],
      [1, 60_000]
    ],
    tuples: []
  }[kindName]!
  for (const [count, gapMillis] of arrivals)
    it(`workers share long work that arrives ${count} at a time, every ${gapMillis} ms`, async () => {
      for (const running of await spread(count!, gapMillis!)) expect(running).toBeOneOf([1, 2, 3])
    })

  it("a worker whose last handler has ended takes new work without a delay", () =>
    onStage(function* ({ noting, put, remote, start, started }) {
      yield* start(
        kind.worker(
          remote.work,
          noting(() => Effect.sleep(20)),
          { concurrency: 4 }
        )
      )
      for (const value of numbers(4)) yield* Effect.delay(put([value]), 1_000)
      yield* Effect.sleep(12)
      expect(started).toHaveLength(4)
    }))
})

it("a client stops prefetching while over 256 of its ends are unconfirmed", () => {
  const retry = Schedule.tap(Schedule.recurs(1), () => Effect.never)
  const api = { work: DJobs.make("work", { value: Schema.String, retry }) }
  return withApi(api, function* (site) {
    const { noting, put, remote, start, started } = yield* setUp(site, jobs, api)
    yield* put(numbers(400))
    const handler = noting(({ value }) => (Number(value) < 40 ? Effect.void : Effect.fail("503")))
    yield* start(jobs.worker(remote.work, handler, { prefetch: 32, grace: 0 }))
    yield* Effect.sleep(1_000)
    expect(started.length - 40).toBeGreaterThan(256)
    expect(started.length - 40).toBeLessThanOrEqual(256 + 2 * 33)
  })
})

describe("exchanges of jobs with results", () => {
  const work = DJobs.make("work", {
    value: Schema.String,
    result: Schema.NonEmptyString,
    retry: Schedule.recurs(0),
    keepCompleted: "1 hour"
  })
  const api = { work }
  const results: Record<string, string> = { 1: "", 2: "x".repeat(3_000_000), 3: "x".repeat(300_000) }

  it.each(["worker", "process"])("a refused result or a removed job of a %s concerns only itself", async (way) => {
    const play = (wrap: (step: Step) => Step) =>
      withApi(
        api,
        function* (site) {
          const { local, noting, put, remote, start, started } = yield* setUp(site, jobs, api)
          const ids: Array<string> = yield* put(numbers(12))
          const handler = noting(({ value }) => Effect.as(Effect.sleep(100), results[value] ?? value))
          const outcomes = new Set<unknown>()
          const processed = Effect.exit(jobs.ways.process!(remote.work, handler))
          const loop = Effect.forever(Effect.map(processed, (exit) => outcomes.add(outcomeOf(exit))))
          if (way === "worker") yield* start(wrap(jobs.worker(remote.work, handler, { concurrency: 6 })))
          else yield* Effect.replicateEffect(start(wrap(loop)), 6)
          let mostActive = 0
          for (let millis = 0; millis < 400; millis++) {
            if (millis === 80) yield* local(work.remove(ids[4]!))
            mostActive = Math.max(mostActive, (yield* Effect.delay(local(work.counts), 1)).active)
          }
          const ends = yield* Effect.forEach(ids, (id) => Effect.exit(local(work.awaitResult(id))))
          return { ends: ends.map(outcomeOf), mostActive, outcomes, started }
        },
        { limits: { valueBytes: 200_000 } }
      )
    const shared = await play(identity)
    expect(shared.ends).toEqual(numbers(12).map((n) => (/^[1-4]$/.test(n) ? "NoJobResult" : n)))
    expect(shared.mostActive).toBe(6)
    expect(shared).toEqual(await play(alone))
  })

  it("two servers give two runs of a job different names, even at the same time", () =>
    withApi(api, function* ({ local, serve }) {
      const servers = [yield* serve("one"), yield* serve("two")]
      yield* local(Effect.andThen(work.add("0"), ClientSessions.open(Store, "s", undefined, Effect.void)))
      // The cast reaches what only a server calls.
      const { exchange } = (work as LocalJobs<string, string>).forClients
      const names = new Set<string>()
      for (const [i, store] of servers.entries()) {
        const request = { id: { series: "a", sequence: i }, ends: [], want: 1 }
        const takeAndUndo = Effect.tap(exchange(request), exchange({ ...request, keep: 0 }))
        const context = Context.add(ClientSessions.contextOf(Store, "s"), Store, store)
        names.add((yield* Effect.provideContext(takeAndUndo, context)).taken[0]!.lease)
      }
      expect(names.size).toBe(2)
    }))
})
