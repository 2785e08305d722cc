/**
 * Regression tests for flaws that model checking found in lock designs. Each title begins with the number of its flaw.
 * The models of `LockModels.simulation.test.ts` cover the other numbers.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { assert, describe, it } from "vitest"
import type { Key } from "../../../src/core/keys/Key.ts"
import { stampBytes } from "../../../src/core/keys/KeyCodec.ts"
import * as Cells from "../../../src/core/locks/LockCells.ts"
import * as Rules from "../../../src/core/locks/LockRules.ts"
import type { TicketsAhead } from "../../../src/core/locks/TicketsAhead.ts"
import { HeartbeatObserver } from "../../../src/core/sessions/HeartbeatObserver.ts"
import * as SessionCells from "../../../src/core/sessions/SessionCells.ts"
import { cycleThrough } from "../../../src/data/locks/internal/lockCycles.ts"
import * as lockOps from "../../../src/data/locks/internal/lockOps.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { chain } from "../../../src/data/locks/LockTree.ts"
import * as sessionOps from "../../../src/data/sessions/sessionOps.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import {
  keysRead,
  markStale,
  applyRequest,
  ModelStore,
  type Pending,
  runOperation
} from "../../support/internal/ModelStore.ts"

const tree = Cells.treePrefix("t")

const sessionOf = (sid: string) => ({ id: sid, existsKey: SessionCells.existsKey(sid) })

/** A model store on which the test runs the lock operations of clients, one after the other. */
class LockStore {
  store = new ModelStore()
  private readonly waiting = new Map<Key, { readonly watch: Pending; readonly ahead: TicketsAhead }>()
  /** The cleanup actions of the requests whose waits a commit has ended. */
  readonly woken: Array<Key> = []

  commit<A>(operation: (tx: TxView) => A): { readonly value: A; readonly version: number } {
    const { request, value } = runOperation(this.store, operation)
    const { changes, store, version } = applyRequest(this.store, { request, isStale: false })!
    this.store = store
    for (const [actionKey, { ahead, watch }] of this.waiting) {
      const keys = keysRead(watch, changes)
      if (keys.length === 0 || ahead.strikeOff(keys) === "waits") continue
      this.woken.push(actionKey)
      this.waiting.delete(actionKey)
    }
    return { value: value as A, version }
  }

  /** Requests a lock, and returns the key of its cleanup action. */
  ask(
    sid: string,
    claims: { readonly read?: ReadonlyArray<string>; readonly write?: ReadonlyArray<string> },
    more = {}
  ): Key {
    if (this.store.cell(SessionCells.existsKey(sid)) === undefined) this.commit((tx) => sessionOps.open(tx, sid))
    const nodes = Rules.expand((claims.read ?? []).map(chain), (claims.write ?? []).map(chain))
    const cleanup = { kind: "unlock", tree, nodes, holding: [], owner: sid, nonce: "", ...more } as const
    const { value, version } = this.commit((tx) => lockOps.append(tx, sessionOf(sid), cleanup))
    return Cells.actionPrefix(sid) + stampBytes(version, value!)
  }

  /** Returns whether a request is granted. If it is not, registers it as a waiter. */
  isGranted(actionKey: Key): boolean {
    const { request, value: ahead } = runOperation(this.store, (tx) =>
      lockOps.ticketsAhead(tx, actionKey, tree, this.nodesOf(tx, actionKey))
    )
    if (ahead?.isGranted === false) this.waiting.set(actionKey, { watch: { request, isStale: false }, ahead })
    // Upgrades and `status` decide by `latestBlocker`, so it must agree.
    const { value: blocker } = runOperation(this.store, (tx) =>
      lockOps.latestBlocker(tx, tree, this.nodesOf(tx, actionKey), Cells.stampOf(actionKey))
    )
    assert.strictEqual(blocker === undefined, ahead?.isGranted)
    return ahead?.isGranted === true
  }

  release(actionKey: Key): void {
    this.commit((tx) => lockOps.release(tx, actionKey))
  }

  /** The length of the deadlock cycle that is reported to a request, if any. */
  cycle(actionKey: Key): number | undefined {
    const sid = SessionCells.sidOf(actionKey, SessionCells.prefixes.cleanup)
    return runOperation(this.store, (tx) => cycleThrough(tx, actionKey, sid)).value?.length
  }

  private nodesOf(tx: TxView, actionKey: Key) {
    return (SessionCells.cleanupOf(tx.get(actionKey)!) as SessionCells.Unlock).nodes
  }
}

describe("known flaws of lock designs", () => {
  it("1: a session's heartbeat does not conflict with its own lock requests, but its removal does", () => {
    const locks = new LockStore()
    locks.commit((tx) => sessionOps.open(tx, "a"))
    const nodes = Rules.expand([], [chain("/x")])
    const cleanup = { kind: "unlock", tree, nodes, holding: [], owner: "a", nonce: "" } as const
    const { request } = runOperation(locks.store, (tx) => lockOps.append(tx, sessionOf("a"), cleanup))
    const before = locks.store.version
    const beaten = runOperation(locks.store, (tx) => sessionOps.heartbeat(tx, "a", 1))
    const { changes } = applyRequest(locks.store, { request: beaten.request, isStale: false })!
    assert.isFalse(markStale({ request, isStale: false }, changes).isStale)
    const ended = runOperation(locks.store, (tx) => sessionOps.remove(tx, "a", 0))
    const removal = applyRequest(locks.store, { request: ended.request, isStale: false })!
    assert.isTrue(markStale({ request, isStale: false }, removal.changes).isStale)
    assert.strictEqual(locks.store.version, before)
  })

  it("2: a fencing token exceeds the tokens of all holders that the request waited for, even upgraded ones", () =>
    Effect.gen(function* () {
      const tree = Lock.make("flaw 2")
      const waiting = (count: number) =>
        Effect.gen(function* () {
          const isWaiting = ({ path, state }: Lock.LockStatus) => path.length === 1 && state === "waits"
          while ((yield* tree.status).filter(isWaiting).length < count) yield* Effect.sleep(1)
        })
      const gate = yield* Deferred.make<void>()
      const other = yield* Effect.forkChild(tree.read("/x").withLock(Deferred.await(gate)))
      const [ofA, b] = yield* Effect.scoped(
        Effect.gen(function* () {
          const a = yield* tree.read("/x").scoped
          const upgrading = yield* Effect.forkChild(a.upgrade({ write: ["/x"] }))
          yield* waiting(1)
          const next = yield* Effect.forkChild(Effect.scoped(Effect.map(tree.read("/x").scoped, ({ token }) => token)))
          // B has a stamp before the version at which A's upgrade takes effect.
          yield* waiting(2)
          yield* Deferred.succeed(gate, undefined)
          yield* Fiber.join(other)
          yield* Fiber.join(upgrading)
          return [a.token, next] as const
        })
      )
      assert.isAbove(yield* Fiber.join(b), ofA)
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("6, 7: of 64 queued writers, a release wakes at most four on average, and a new request wakes none", () => {
    const locks = new LockStore()
    const asked = Array.from({ length: 64 }, (_, i) => locks.ask(`s${i}`, { write: ["/x"] }))
    assert.deepStrictEqual(asked.map((key) => locks.isGranted(key)).indexOf(true), 0)
    locks.ask("late", { write: ["/x"] })
    assert.strictEqual(locks.woken.length, 0)
    // Release out of queue order. A waiter that watched its first blocker, or all of them, would wake many times.
    let wakeUps = 0
    for (let i = 0; i < 64; i++) {
      locks.release(asked[(i * 37) % 64]!)
      for (const key of locks.woken.splice(0)) {
        if (locks.store.cell(key) === undefined) continue
        wakeUps++
        locks.isGranted(key)
      }
    }
    assert.isAtMost(wakeUps, 4 * 64)
  })

  it("8: a request waits behind an earlier one, even if that one waits for another path", () => {
    const locks = new LockStore()
    const first = locks.ask("a", { write: ["/a/b"] })
    const second = locks.ask("b", { write: ["/a/b"], read: ["/c"] })
    const third = locks.ask("c", { write: ["/c"] })
    const fourth = locks.ask("d", { read: ["/c/d"] })
    assert.deepStrictEqual(
      [first, second, third].map((key) => locks.isGranted(key)),
      [true, false, false]
    )
    assert.isFalse(locks.isGranted(fourth))
    locks.release(first)
    assert.isTrue(locks.isGranted(second))
    assert.isFalse(locks.isGranted(third))
  })

  it("9: each of several overlapping deadlock cycles is reported to its own youngest request", () => {
    const locks = new LockStore()
    const claims = { read: ["/a"] }
    const [a, b, c] = ["a", "b", "c"].map((sid) => locks.ask(sid, claims)) as [Key, Key, Key]
    const upgrade = (sid: string, base: Key) => {
      const stamp = Cells.stampOf(base)
      return locks.ask(sid, { write: ["/a"] }, { holding: [stamp], upgrades: stamp })
    }
    const [ofA, ofC, ofB] = [upgrade("a", a), upgrade("c", c), upgrade("b", b)]
    assert.deepStrictEqual([locks.cycle(ofB) !== undefined, locks.cycle(ofC) !== undefined], [true, true])
    assert.isUndefined(locks.cycle(ofA))
  })

  it("11: all sessions without heartbeats are found together, not one lease after the other", () => {
    const observation = new HeartbeatObserver(1000)
    const silent = ["a", "b", "c", "d"].map((sid) => [sid, 0] as const)
    const due = [0, 400, 800, 1200].map((at) => observation.observe(at, 1, silent).length)
    assert.deepStrictEqual(due, [0, 0, 0, 4])
  })

  it("12: a wait begins at the version of the check, so a release right after the check ends it", () => {
    const locks = new LockStore()
    const first = locks.ask("a", { write: ["/x"] })
    const second = locks.ask("b", { write: ["/x"] })
    assert.isFalse(locks.isGranted(second))
    locks.release(first)
    assert.deepStrictEqual(locks.woken, [second])
    assert.isTrue(locks.isGranted(second))
  })

  it("13: requests that span two stores can deadlock, and neither store detects it", () => {
    const [p, q] = [new LockStore(), new LockStore()]
    const a1 = p.ask("a", { write: ["/x"] })
    const b1 = q.ask("b", { write: ["/x"] })
    const b2 = p.ask("b", { write: ["/x"] })
    const a2 = q.ask("a", { write: ["/x"] })
    assert.deepStrictEqual(
      [p.isGranted(a1), q.isGranted(b1), p.isGranted(b2), q.isGranted(a2)],
      [true, true, false, false]
    )
    assert.deepStrictEqual([p.cycle(b2), q.cycle(a2)], [undefined, undefined])
    // So a request names paths of one tree, and a tree has one store. There, one request gets both paths and the other
    // waits.
    const one = new LockStore()
    const both = [one.ask("a", { write: ["/p/x", "/q/x"] }), one.ask("b", { write: ["/q/x", "/p/x"] })]
    assert.deepStrictEqual(
      both.map((key) => one.isGranted(key)),
      [true, false]
    )
  })
})
