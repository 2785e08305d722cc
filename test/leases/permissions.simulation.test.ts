/** A permission that is withdrawn while a commit of a take is on its way costs no delivery. Two servers compete. */
import { Effect, Fiber, Layer, Redacted, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import * as FarStore from "@weft/domain/test/FarStore"
import { until } from "@weft/domain/test/until"
import { Collections } from "@weft/server"
import { permissions } from "@weft/server/Permissions"
import { withPermissions } from "../../packages/server/src/auth/withPermissions.ts"
import { tokenOf } from "../../packages/server/test/client/simulation/Cluster.ts"
import { layerOf } from "../../packages/server/test/support/clients.ts"
import { type SimulatedApi, withApi } from "../../packages/server/test/support/simulatedApi.ts"
import { type Handler, items, jobs, type Kind, name, tuples } from "./kinds.ts"

const setting = { user: "ada", server: { users: { ada: Redacted.make(tokenOf("ada")) } } }

const writes = (kinds: string) => (request: CommitRequest) =>
  request.writes.some(
    (write) => "value" in write && new RegExp(`"kind":"(${kinds})"`).test(Buffer.from(write.value.bytes).toString())
  )
const reserves = writes("moveBack|reservedJobs|ticket")

type Fault = Effect.Effect<unknown, unknown>

const setUp = Effect.fnUntraced(function* (site: SimulatedApi, kind: Kind, work: unknown) {
  const state: {
    reservations: number
    isDue?: (request: CommitRequest) => boolean
    fault?: Fault | undefined
    /** To the commit that the fault has preceded. */ reply?: string
  } = {
    reservations: 0
  }
  /** The number of each value's first delivery that has reached a handler. */
  const firstRuns = new Map<string, number>()
  const local = (step: Effect.Effect<unknown, unknown, any>) => site.local(step) as Fault
  const noteRun: Handler = ({ number, value }) =>
    Effect.sync(() => firstRuns.has(value) || firstRuns.set(value, number))
  const watched = (store: Backend["Service"]): Backend["Service"] => ({
    ...store,
    commit: Effect.fnUntraced(function* (requests) {
      const { fault } = state
      const due = fault === undefined ? -1 : requests.findIndex(state.isDue!)
      if (fault !== undefined && due !== -1) {
        state.fault = undefined
        yield* Effect.orDie(fault)
        // A slow reply lets the server end the session, before the client can give anything back.
        const replies = yield* Effect.tap(store.commit(requests), Effect.sleep(100))
        state.reply = replies[due]!._tag
        return replies
      }
      if (requests.some(reserves)) state.reservations++
      return yield* store.commit(requests)
    })
  })
  yield* local(permissions.set("ada", { write: [name] }))
  let backend: Backend["Service"]
  const own = yield* site.serve("s0", 1, (store) => (backend = watched(store)))
  const restricted = { ...backend!, ...withPermissions(backend!, own, "ada") } as Backend["Service"]
  const raw = Layer.build(Store.layer(layerOf(FarStore.remote(restricted, { there: Effect.sleep(1) }))))
  const other = yield* site.serve("s1", 1)
  const client = yield* site.connect("s0")
  const wait = (what: string, isTrue: () => boolean) =>
    until(isTrue, { pause: Effect.sleep(5), maxPauses: 10_000, what })
  return {
    /** The first value stores the Schema, which would make a take conflict for another reason. */
    afterFirstValue: Effect.map(Effect.andThen(local(kind.put(work, "first")), Effect.sleep(200)), () =>
      firstRuns.clear()
    ),
    firstRuns,
    state,
    wait,
    put: (values: ReadonlyArray<string>) =>
      local(Tx.transact(Effect.forEach(values, (value) => kind.put(work, value)))),
    changes: { withdrawn: local(permissions.remove("ada")), widened: local(permissions.set("ada", { write: ["*"] })) },
    startAda: (options: object) => client.start(kind.worker(Collections.remote<any>({ work }).work, noteRun, options)),
    startRaw: (options: object) =>
      Effect.flatMap(raw, (store) => Effect.forkChild(Effect.provide(kind.worker(work, noteRun, options), store))),
    startOther: Effect.forkChild(
      Effect.provideService(kind.worker(work, noteRun, { concurrency: 4, prefetch: 0 }), Store, other)
    )
  }
})

describe.each(Object.entries({ items, tuples, jobs }))("%s", (kindName, kind) => {
  const work = kind.make({ value: Schema.String })
  const leases = (request: CommitRequest) =>
    request.writes.some(
      (write) => "value" in write && /leases\\":\[\\"/.test(Buffer.from(write.value.bytes).toString())
    ) || writes("requeueTuple|requeueItem")(request)

  it.each([1, 4])("a waiting worker with %i slots loses its permission before its take commits", (concurrency) =>
    withApi(
      { work },
      function* (site) {
        const { afterFirstValue, changes, firstRuns, put, startAda, startOther, state, wait } = yield* setUp(
          site,
          kind,
          work
        )
        const worker = yield* Effect.tap(startAda({ concurrency }), afterFirstValue)
        Object.assign(state, { isDue: leases, fault: changes.withdrawn })
        yield* put(["a"])
        yield* Effect.andThen(Fiber.await(worker), Effect.sleep(200))
        expect([state.reply, firstRuns.size]).toEqual(["Conflict", 0])
        yield* Effect.andThen(
          startOther,
          wait("the run", () => firstRuns.size > 0)
        )
        expect([...firstRuns]).toEqual([["a", 1]])
      },
      setting
    )
  )

  it("a waiting worker takes after a change that keeps its permission", () =>
    withApi(
      { work },
      function* (site) {
        const { afterFirstValue, changes, firstRuns, put, startAda, state } = yield* setUp(site, kind, work)
        yield* Effect.tap(startAda({ concurrency: 1 }), afterFirstValue)
        Object.assign(state, { isDue: leases, fault: changes.widened })
        yield* Effect.andThen(put(["a"]), Effect.sleep(400))
        expect([state.reply, ...firstRuns]).toEqual(["Conflict", ["a", 1]])
      },
      setting
    ))

  describe.each(["withdrawn", "widened"] as const)("a permission is %s before the collect of", (change) => {
    // Workers that compete for tuples don't prefetch, and one of jobs on a raw store does not reserve.
    const others = [
      ...(kindName === "tuples" ? [] : ["a prefetch"]),
      ...(kindName === "jobs" ? [] : ["a user of the raw store"])
    ]
    it.each(["an end", ...(change === "withdrawn" ? ["a wait", ...others] : [])])("%s", (call) =>
      withApi(
        { work },
        function* (site) {
          const { changes, firstRuns, put, startAda, startOther, startRaw, state, wait } = yield* setUp(
            site,
            kind,
            work
          )
          const values = Array.from({ length: 240 }, (_, i) => `${i}`)
          yield* put(values)
          const options = { concurrency: 4, prefetch: call === "a prefetch" ? 384 : 0 }
          const first = yield* call.includes("raw") ? startRaw(options) : startAda(options)
          yield* Effect.andThen(
            startOther,
            wait("a reservation", () => state.reservations > 0)
          )
          if (call === "a wait") yield* Effect.andThen(Fiber.interrupt(first), Effect.sleep(20))
          if (call === "a prefetch") yield* wait("a long run", () => firstRuns.size > 100)
          const before = state.reservations
          const isDue = (request: CommitRequest) => state.reservations > before && leases(request)
          Object.assign(state, { isDue, fault: changes[change] })
          if (call === "a wait") yield* startAda(options)
          yield* wait("all values", () => firstRuns.size === values.length)
          yield* Effect.sleep(100)
          expect([state.reply, ...new Set(firstRuns.values())]).toEqual(["Conflict", 1])
        },
        setting
      )
    )
  })
})
