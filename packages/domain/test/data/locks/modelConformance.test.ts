/**
 * The model checker's lock model uses the operations of the implementation, but reimplements their sequencing
 * (`support/lockModel/client.ts`). Both run the same scripts here, and must make the same commits.
 */
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import * as Exit from "effect/Exit"
import * as Stream from "effect/Stream"
import { assert, describe, it } from "vitest"
import type { Cell, CommitRecord } from "../../../src/core/commits/Commit.ts"
import type { Key } from "../../../src/core/keys/Key.ts"
import * as KeyDecode from "../../../src/core/keys/KeyDecode.ts"
import * as Cells from "../../../src/core/locks/LockCells.ts"
import * as SessionCells from "../../../src/core/sessions/SessionCells.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { model } from "../../support/lockModel/lockModel.ts"
import { type Action, type State, tree } from "../../support/lockModel/state.ts"

/** Describes a change of one cell, normalized for comparison: without session ids and stamps. */
const describeChange = (key: Key, before: Cell | undefined, after: Cell | undefined): string | undefined => {
  const sign = before === undefined ? "+" : after === undefined ? "-" : "~"
  if (key.startsWith(tree)) {
    const { mode, node } = Cells.ticketOf(key, tree)
    return `${sign} ticket /${KeyDecode.decode(node).join("/")} ${mode}`
  }
  if (!key.startsWith(SessionCells.prefixes.cleanup)) return undefined
  const cleanup = SessionCells.cleanupOf((after ?? before)!.value) as SessionCells.Unlock
  const nodes = cleanup.nodes.map(({ mode, node }) => `/${KeyDecode.decode(node).join("/")} ${mode}`).sort()
  return `${sign} cleanup action of ${nodes.join(", ")}, holding ${cleanup.holding.length}${cleanup.upgrades === undefined ? "" : ", upgrades"}`
}

const describeCommit = (changes: ReadonlyArray<string | undefined>): string =>
  changes
    .filter((change) => change !== undefined)
    .sort()
    .join("; ")

const ofModel = (script: ReadonlyArray<Action>): ReadonlyArray<string> => {
  const one = model({ name: "one", scripts: [script], faults: {} })
  const commits: Array<string> = []
  for (let state: State = one.initial; ;) {
    const [step] = one.steps(state)
    if (step === undefined) return commits.filter((commit) => commit !== "")
    const [before, after] = [state.store, step.to.store]
    const keys = new Set([...before.cells, ...after.cells].map(({ key }) => key))
    const changed = [...keys].filter((key) => before.cell(key)?.version !== after.cell(key)?.version)
    commits.push(describeCommit(changed.map((key) => describeChange(key, before.cell(key), after.cell(key)))))
    state = step.to
  }
}

const ofImplementation = (script: ReadonlyArray<Action>): Promise<ReadonlyArray<string>> =>
  Effect.gen(function* () {
    const locks = Lock.make("t")
    const held: Array<{ readonly lock: Lock.Held<Lock.Path, Store>; readonly scope: Scope.Closeable }> = []
    const run = (acts: ReadonlyArray<Action>): Effect.Effect<void, Lock.LockError | StoreErrors, Store> =>
      Effect.gen(function* () {
        const [act, ...rest] = acts
        if (act === undefined) return
        const newest = held.at(-1)
        if (act.act === "take") {
          const scope = yield* Scope.make()
          const lock = yield* Scope.provide(locks.request(act.request).scoped, scope)
          held.push({ lock, scope })
          // The rest of the script runs under this lock.
          return yield* lock.guard(run(rest))
        }
        if (act.act === "upgrade") yield* newest!.lock.upgrade(act.request)
        if (act.act === "downgrade") yield* newest!.lock.downgrade(act.request)
        if (act.act === "release") yield* Scope.close(held.pop()!.scope, Exit.void)
        return yield* run(rest)
      })
    yield* run(script)
    const last = (yield* Store).engine.lastVersion
    const commits = yield* Store.changes({ from: 0 }).pipe(
      Stream.filter((change): change is CommitRecord => change._tag === "Commit"),
      Stream.takeUntil(({ version }) => version >= last),
      Stream.runCollect
    )
    return Array.from(commits, ({ changes }) =>
      describeCommit(changes.map(({ after, before, key }) => describeChange(key, before, after)))
    ).filter((commit) => commit !== "")
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise)

type StoreErrors = Effect.Error<ReturnType<Lock.Held<Lock.Path, Store>["downgrade"]>>

const take = (request: Lock.Claims): Action => ({ act: "take", request: request as never })

describe("one client of the model makes the same commits as the implementation", () => {
  const scripts: Readonly<Record<string, ReadonlyArray<Action>>> = {
    "a write lock": [take({ write: ["/a/b"] }), { act: "release" }],
    "read and write claims in one request": [take({ read: ["/a"], write: ["/a/b", "/c"] }), { act: "release" }],
    "an upgrade": [take({ read: ["/a"] }), { act: "upgrade", request: { write: ["/a"] } }, { act: "release" }],
    "a downgrade": [take({ write: ["/a"] }), { act: "downgrade", request: { read: ["/a"] } }, { act: "release" }],
    "a downgrade to a subpath": [
      take({ write: ["/a"] }),
      { act: "downgrade", request: { read: ["/a/b"] } },
      { act: "release" }
    ],
    nested: [take({ write: ["/a"] }), take({ write: ["/b"] }), { act: "release" }, { act: "release" }]
  }
  for (const [name, script] of Object.entries(scripts)) {
    it(name, async () => {
      const commits = await ofImplementation(script)
      assert.isAtLeast(commits.length, 2)
      assert.deepStrictEqual(commits, ofModel(script))
    })
  }
})
