/**
 * Tests `DJobs` through a typed client: duplicate ids, `change`, results, bulk actions, schedules, and their
 * permissions.
 */
import * as Context from "effect/Context"
import * as Cron from "effect/Cron"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DJobs, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Permissions from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const collections = {
  jobs: DJobs.make("jobs", { value: Schema.Int, result: Schema.BigInt, keepCompleted: 0 }),
  plain: DJobs.make("plain", { value: Schema.Int })
}
const { jobs, plain } = Collections.remote(collections)
const [token, ada] = [Redacted.make("secret"), Redacted.make("ada's")]

/**
 * Serves the queues. Returns two clients: `user` may write `jobs` and only read `plain`, and `admin` has all
 * permissions.
 */
const serve = Effect.gen(function* () {
  const served = StoreServer.layerWith(collections, { port: 0, token, users: { ada } })
  const { address } = Context.get(
    yield* Layer.build(Layer.provide(served, Store.layer(MemoryBackend.layer()))),
    SocketServer
  )
  const url = `weft://127.0.0.1:${"port" in address ? address.port : 0}`
  const grant = Permissions.permissions.set("ada", { read: ["plain"], write: ["jobs"] })
  yield* Effect.provide(grant, Store.layer(RemoteStore.layer({ url, token })))
  return { user: Client.layer(collections, url, { token: ada }), admin: Client.layer(collections, url, { token }) }
})

const expectDenied = <A, R>(self: Effect.Effect<A, unknown, R>) =>
  Effect.map(Effect.flip(self), (error) => expect(error).toMatchObject({ reason: { _tag: "Denied" } }))

it("rescheduling a job needs the write permission, and options that don't apply are rejected", () =>
  run(
    Effect.flatMap(serve, ({ user }) =>
      Effect.gen(function* () {
        const at = Date.UTC(2100, 0)
        const stored = Effect.map(Effect.map(jobs.get("a"), Option.getOrThrow), (job) => [
          Math.floor(job.readyMillis),
          job.priority,
          job.maxAttempts
        ])
        yield* jobs.add(1, { id: "a" })
        yield* jobs.add(2, { id: "a", onDuplicate: "replace", at, maxAttempts: 3 })
        expect(yield* stored).toEqual([at, 0, 3])
        expect(yield* jobs.change("a", { at: new Date(at + 5), priority: -1 })).toBe(true)
        expect(yield* stored).toEqual([at + 5, -1, 3])
        expect(yield* jobs.change("b", { delay: 0 })).toBe(false)
        yield* expectDenied(plain.change("a", { priority: 1 }))
        const shared = { priority: 1, keepResult: 1, overlap: "skip" } as const
        for (const call of [jobs.add(1, shared), jobs.repeat("r", 1_000, 1, shared), jobs.change("a", shared)])
          expect((yield* Effect.flip(Effect.asVoid(call))).message).toContain("has no option")
      }).pipe(Effect.provide(user))
    )
  ))

it("a client replaces a job, learns that it is dead, retries it and waits for its result", () =>
  run(
    Effect.flatMap(serve, ({ user }) =>
      Effect.gen(function* () {
        const options = { id: "a", onDuplicate: "replace", maxAttempts: 1, keepResult: "1 hour" } as const
        const added = yield* jobs.addMany([1, 2].map((value) => ({ value, ...options })))
        expect(added.map(({ outcome }) => outcome)).toEqual(["added", "replaced"])
        expect(yield* jobs.submit(3, { id: "a" })).toEqual({ id: "a", outcome: "kept" })
        yield* Effect.flip(jobs.process(() => Effect.fail("no")))
        expect(yield* Effect.flip(jobs.awaitResult("a"))).toMatchObject({ _tag: "NoJobResult", state: "dead" })
        expect([yield* jobs.retryAll("dead"), yield* jobs.removeAll("dead")]).toEqual([1, 0])
        const waiting = yield* Effect.forkChild(jobs.awaitResult("a"), { startImmediately: true })
        yield* jobs.process((n) => Effect.succeed(BigInt(n)))
        expect(yield* Fiber.join(waiting)).toBe(2n)
      }).pipe(Effect.provide(user))
    )
  ))

it("a read-only user can call awaitResult, but not retryAll or removeAll", () =>
  run(
    Effect.gen(function* () {
      const { admin, user } = yield* serve
      const id = yield* Effect.provide(plain.add(1, { keepResult: "1 hour" }), admin)
      yield* Effect.gen(function* () {
        yield* expectDenied(plain.retryAll("dead"))
        yield* expectDenied(plain.removeAll("dead"))
        yield* expectDenied(jobs.addMany([{ value: 1 }, { value: 2, children: [plain.ref(id)] }]))
        const waiting = yield* Effect.forkChild(plain.awaitResult(id), { startImmediately: true })
        yield* Effect.provide(plain.process(Effect.succeed), admin)
        expect(yield* Fiber.join(waiting)).toBeUndefined()
      }).pipe(Effect.provide(user))
    })
  ))

it("cancelAll reports progress and needs permission for a whole flow, and `where` is rejected", () =>
  run(
    Effect.gen(function* () {
      const { admin, user } = yield* serve
      const addFlow = Effect.flatMap(plain.add(1), (id) => jobs.add(1, { id: "top", children: [plain.ref(id)] }))
      yield* Effect.provide(addFlow, admin)
      yield* Effect.gen(function* () {
        yield* jobs.addMany(Array.from({ length: 40 }, (_, value) => ({ value, group: `g${value % 2}` })))
        const steps: Array<number> = []
        const onProgress = ({ changed }: DJobs.BulkProgress) => Effect.sync(() => steps.push(changed))
        expect(yield* jobs.cancelAll({ group: "g1", added: { from: new Date(0) } }, { onProgress })).toBe(20)
        expect(new Set(steps).size).toBeGreaterThan(2)
        expect(yield* jobs.list({ group: "g1", state: "cancelled" })).toHaveLength(20)
        const byValue = { state: "blocked", where: () => false } as const
        // @ts-expect-error: a client can't send `where`
        for (const refused of [Effect.asVoid(jobs.list(byValue)), Effect.asVoid(jobs.removeAll(byValue))])
          expect((yield* Effect.flip(refused)).reason._tag).toBe("InvalidInput")
        yield* expectDenied(jobs.cancelAll({ flow: "top" }))
      }).pipe(Effect.provide(user))
      expect(yield* Effect.provide(jobs.cancelAll({ flow: "top" }), admin)).toBe(2)
    })
  ))

it("a client sets and lists schedules", () =>
  run(
    Effect.flatMap(serve, ({ user }) =>
      Effect.gen(function* () {
        const cron = Cron.parseUnsafe("0 7 * * *", "Europe/Berlin")
        const [start, end] = [Date.UTC(2100, 0), Date.UTC(2101, 0)]
        yield* jobs.repeat("a", "1 hour", 1, { start: new Date(start), end, overlap: "allow" })
        yield* jobs.repeat("b", cron, 2)
        const [a, b] = yield* jobs.schedules()
        const times = { times: 3_600_000, nextMillis: start, endMillis: end }
        expect(a).toMatchObject({ id: "a", value: Option.some(1), overlap: "allow", ...times })
        expect(Cron.isCron(b?.times) && Cron.equals(b.times, cron)).toBe(true)
        for (const id of ["old", "new", "old"])
          yield* jobs.declareSchedules([{ id, times: cron, value: 3 }], { name: "shop" })
        expect((yield* jobs.schedules()).map(({ id }) => id)).toEqual(["a", "b", "new"])
        yield* jobs.retry("new")
        const time = yield* jobs.process((_, { scheduledMillis }) => Effect.succeed(BigInt(scheduledMillis!)))
        expect((yield* jobs.schedules())[2]!.lastJob).toBe(`new@${new Date(Number(time)).toISOString()}`)
        yield* jobs.add(4, { id: "fee" })
        const key = yield* jobs.process((_, run) => Effect.fail(run.idempotencyKey)).pipe(Effect.flip)
        expect(key).toBe(`${jobs.name}:fee`)
      }).pipe(Effect.provide(user))
    )
  ))
