/** Follows the guide's recovery procedures for replicated objects, for nodes in threads with logs on disk. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import * as Replicated from "../../src/Replicated.ts"
import * as ReplicatedThread from "../../src/ReplicatedThread.ts"
import * as SqliteLogStorage from "../../src/SqliteLogStorage.ts"
import * as TcpTransport from "../../src/TcpTransport.ts"
import { accountWith } from "../support/objects.ts"
import type { Settings } from "./accountWorker.ts"

const timeout = 300_000

const folder = Effect.acquireRelease(
  Effect.sync(() => mkdtempSync(join(tmpdir(), "weft-run-books-"))),
  (path) => Effect.sync(() => rmSync(path, { recursive: true }))
)

const start = (settings: Settings) =>
  ReplicatedThread.make({
    module: new URL("./accountWorker.ts", import.meta.url),
    objects: accountWith(settings.fee, settings.canClose),
    argv: [JSON.stringify(settings)]
  })

type Node = Effect.Success<ReturnType<typeof start>>

const until = (node: Node, isReached: (status: Effect.Success<Node["status"]>) => boolean) =>
  Effect.repeat(node.status, { until: isReached, schedule: Schedule.spaced(20) })

const balanceWith = (settings: Settings) =>
  Effect.scoped(Effect.flatMap(start(settings), ({ objects }) => objects.account.read()))

it.live(
  "a node that refuses a new release starts with the old one, or with acceptRecomputedState",
  () =>
    Effect.gen(function* () {
      const old = { id: "a", path: join(yield* folder, "a"), fee: 1, canClose: true, stopSnapshotTimeout: 0 }
      yield* Effect.gen(function* () {
        const node = yield* start(old)
        yield* node.objects.account.pay(10)
        const { lastIndex } = yield* node.status
        // The next payment makes a check due. Three more entries include a report of a state after the first payment.
        yield* node.objects.account.pay(-1)
        yield* until(node, ({ applied }) => applied >= lastIndex + 3)
      }).pipe(Effect.scoped)
      assert.include((yield* Effect.flip(balanceWith({ ...old, canClose: false }))).message, "account.close is missing")
      assert.include((yield* Effect.flip(balanceWith({ ...old, fee: 5 }))).message, "acceptRecomputedState")
      assert.strictEqual(yield* balanceWith(old), 989)
      const next = { ...old, fee: 5, stopSnapshotTimeout: 25_000 }
      assert.strictEqual(yield* balanceWith({ ...next, acceptRecomputedState: true }), 981)
      assert.strictEqual(yield* balanceWith({ ...next, fee: 9 }), 981)
    }),
  timeout
)

it.live(
  "a diverged node gets the leader's state, and recover makes a new cluster from one log",
  () =>
    Effect.gen(function* () {
      const path = yield* folder
      const first = { id: "a", path: join(path, "a"), fee: 1 }
      yield* Effect.gen(function* () {
        const a = yield* start(first)
        const seeds = Object.values((yield* a.status).configuration.configuration.addresses)
        const b = yield* start({ id: "b", path: join(path, "b"), fee: 1, join: seeds })
        const c = yield* start({ id: "c", path: join(path, "c"), fee: 5, join: seeds })
        yield* until(a, ({ configuration: { configuration } }) => configuration.voters.length === 3)
        yield* a.objects.account.pay(10)
        assert.include((yield* Effect.flip(c.stopped)).message, "the majority agrees")
        // Either node may lead when the third returns.
        for (const leader of [b, a]) {
          yield* Effect.eventually(a.transfer((yield* leader.status).id))
          const { applied } = yield* leader.status
          yield* Effect.andThen(
            leader.compact,
            until(leader, ({ firstIndex }) => firstIndex > applied)
          )
        }
        const repaired = yield* start({ id: "c", path: join(path, "empty"), fee: 1, join: seeds })
        yield* Effect.eventually(repaired.objects.account.read())
        yield* repaired.objects.account.pay(10)
        for (const { objects } of [a, b, repaired]) assert.strictEqual(yield* objects.account.read(), 978)
      }).pipe(Effect.scoped)
      const transport = yield* TcpTransport.make({ listen: "127.0.0.1:0" })
      const storage = SqliteLogStorage.layer({ path: first.path })
      yield* Replicated.recover({ id: "a", objects: accountWith(1), storage, transport })
      assert.strictEqual(yield* balanceWith(first), 978)
    }),
  timeout
)
