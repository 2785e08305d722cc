/**
 * Tests how workers relay rows from the inbox into a job queue, in simulated time. The rows are written directly, as by
 * a restore. `inbox.laws.test.ts` adds them by SQL.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Latch, Logger, Schema, type Scope } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { CommitRequest } from "../../../src/core/commits/Commit.ts"
import * as InboxCells from "../../../src/core/InboxCells.ts"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { OnWait } from "../../../src/stm/waiting/OnWait.ts"
import { Operation } from "../../../src/unstable.ts"
import { DJobs, Store } from "../../../src/index.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

const mails = DJobs.make("mails", { value: Schema.String })
const rowKey = InboxCells.rowKey("mails", "waiting", encodePart(1))

const addRow = (value: unknown) =>
  Operation.make(Store, "addRow", (tx) => {
    tx.set(rowKey, InboxCells.rowValue(JSON.stringify({ id: "row", addedMillis: 0, options: {}, value })))
  })

const relaysRow = ({ writes }: CommitRequest) => writes.some((write) => "key" in write && write.key === rowKey)

const simulated = (test: Effect.Effect<void, unknown, Scope.Scope>) => new Sim().run(Effect.scoped(test))

it("a delayed relay of a row adds no duplicate job, even after the first job has ended", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const fast = yield* openProcess(remote(server))
    yield* fast.run(addRow("hello"))
    const [hasSent, arrives] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    const commit: typeof server.commit = (requests) =>
      requests.some(relaysRow)
        ? Effect.andThen(hasSent.open, arrives.whenOpen(server.commit(requests)))
        : server.commit(requests)
    const late = yield* openProcess(remote({ ...server, commit }))
    const sent: Array<string> = []
    const sendOne = mails.process((mail) => Effect.sync(() => void sent.push(mail)))

    yield* Effect.forkScoped(late.run(sendOne))
    yield* hasSent.await
    yield* fast.run(sendOne)
    yield* arrives.open
    yield* Effect.sleep("5 seconds")
    assert.deepStrictEqual(sent, ["hello"])
  }).pipe(simulated))

it("an invalid row that is too large to be marked as refused stays, and the worker continues", () =>
  Effect.gen(function* () {
    const valueBytes = 20_000
    const { run } = yield* openProcess(remote(MemoryBackend.make({ limits: { valueBytes } })))
    yield* run(addRow({ noString: "x".repeat(valueBytes - 80) }))
    const logs: Array<string> = []
    const logger = Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])
    const sent: Array<string> = []
    yield* Effect.forkScoped(Effect.provide(run(mails.worker((mail) => Effect.sync(() => sent.push(mail)))), logger))
    yield* Effect.delay(run(mails.add("later")), "1 minute")
    yield* Effect.sleep("10 seconds")
    assert.include(logs.join(), "can neither add nor refuse")
    assert.deepStrictEqual(sent, ["later"])
    assert.isDefined(yield* run(Operation.make(Store, "getRow", (tx) => tx.get(rowKey))))
  }).pipe(simulated))

it("`process` relays a row that arrives while it waits, and still calls `OnWait`", () =>
  Effect.gen(function* () {
    // Like the rows of a restore, these rows come without a notification.
    const inbox = { call: () => ({ strings: [], values: [] }), watch: () => Effect.void }
    const { run } = yield* openProcess({ ...remote(MemoryBackend.make()), inbox })
    let waits = 0
    const next = Effect.provideService(mails.process(Effect.succeed), OnWait, () => void waits++)
    const taken = yield* Effect.forkScoped(run(next))
    yield* Effect.sleep("1 second")
    assert.strictEqual(waits, 1)
    yield* run(addRow("late"))
    assert.strictEqual(yield* Effect.timeout(Fiber.join(taken), "1 second"), "late")
    // The relay has ended with the take.
    yield* run(addRow("left"))
    yield* Effect.sleep("1 second")
    assert.isDefined(yield* run(Operation.make(Store, "getRow", (tx) => tx.get(rowKey))))
  }).pipe(simulated))

it("concurrent callers of `process` relay a row, although other jobs keep arriving", () =>
  Effect.gen(function* () {
    const inbox = { call: () => ({ strings: [], values: [] }), watch: () => Effect.void }
    const { run } = yield* openProcess({ ...remote(MemoryBackend.make()), inbox })
    const sent: Array<string> = []
    const send = Effect.forever(mails.process((mail) => Effect.sync(() => void sent.push(mail))))
    for (let i = 0; i < 8; i++) yield* Effect.forkScoped(run(send))
    yield* Effect.forkScoped(run(Effect.forever(Effect.delay(mails.add("other"), 20))))
    yield* Effect.sleep("500 millis")
    yield* run(addRow("row"))
    yield* Effect.sleep("500 millis")
    assert.include(sent, "row")
  }).pipe(simulated))
