/** The model checker itself, on small models with known violations. */
import { assert, describe, it } from "vitest"
import { Value } from "../../src/core/values/Value.ts"
import { encodeString } from "../../src/core/values/ValueCodec.ts"
import { retry } from "../../src/stm/kernel/TxView.ts"
import { check, type Model, render } from "../support/internal/ModelChecker.ts"
import { markStale, canonicalText, applyRequest, ModelStore, runOperation } from "../support/internal/ModelStore.ts"

/** Two clients that each increment a counter, either atomically or by a separate read and write. */
interface Counting {
  readonly count: number
  readonly read: ReadonlyArray<number | "done" | undefined>
}

const counting = (isAtomic: boolean): Model<Counting> => ({
  name: "counting",
  initial: { count: 0, read: [undefined, undefined] },
  steps: ({ count, read }) =>
    read.flatMap((mine, i) => {
      if (mine === "done") return []
      if (isAtomic) return [{ name: `${i} counts`, to: { count: count + 1, read: read.with(i, "done") } }]
      if (mine === undefined) return [{ name: `${i} reads`, to: { count, read: read.with(i, count) } }]
      return [{ name: `${i} writes`, to: { count: mine + 1, read: read.with(i, "done") } }]
    }),
  key: (state) => JSON.stringify(state),
  checkState: () => undefined,
  checkEnd: ({ count }) => (count === 2 ? undefined : `two counted to ${count}`)
})

describe("ModelChecker", () => {
  it("sees every state once", () => {
    const { complete, depth, ends, states, violation } = check(counting(true))
    assert.deepStrictEqual(
      { complete, depth, ends, states, violation },
      { complete: true, depth: 3, ends: 1, states: 4, violation: undefined }
    )
  })

  it("returns the shortest trace to a violation", () => {
    const { complete, violation } = check(counting(false))
    assert.isFalse(complete)
    assert.strictEqual(violation!.what, "two counted to 1")
    assert.strictEqual(violation!.trace.length, 4)
    assert.include(render("counting", violation!), "  1. 0 reads\n")
  })

  it("a state with only optional steps is an end", () => {
    const stuck: Model<string> = {
      name: "stuck",
      initial: "waits",
      steps: (state) => (state === "waits" ? [{ name: "is cancelled", to: "gone", isOptional: true }] : []),
      key: (state) => state,
      checkState: () => undefined,
      checkEnd: (state) => (state === "waits" ? "waits for ever" : undefined)
    }
    assert.deepStrictEqual(check(stuck).violation, { what: "waits for ever", trace: [] })
  })

  it("reports an incomplete search at `maxStates`, and a violation in the initial state", () => {
    assert.isFalse(check(counting(true), { maxStates: 2 }).complete)
    assert.deepStrictEqual(check({ ...counting(true), checkState: () => "no" }).violation, { what: "no", trace: [] })
  })

  it("states that differ only in the numbers of versions are equal", () => {
    assert.strictEqual(canonicalText(["a", 5, 9, 5]), canonicalText(["a", 1, 2, 1]))
    assert.notStrictEqual(canonicalText(["a", 5, 9]), canonicalText(["a", 9, 5]))
  })
})

describe("ModelStore", () => {
  const value = new Value(encodeString("v", 0))

  it("a commit takes effect unless its read set has changed, and waiting operations notice it", () => {
    const store = new ModelStore()
    const first = runOperation(store, (tx) => tx.get("k") ?? tx.set("k", value))
    const second = runOperation(store, (tx) => tx.range({ start: "a", end: "z" }).length === 0 && tx.set("l", value))
    const waiting = runOperation(store, (tx) => {
      if (tx.get("k") === undefined) throw retry
    })
    assert.isTrue(waiting.isWaiting)
    const landed = applyRequest(store, { request: first.request, isStale: false })!
    assert.strictEqual(landed.store.cell("k")!.version, 1)
    const stale = markStale({ request: second.request, isStale: false }, landed.changes)
    assert.isTrue(stale.isStale)
    assert.isUndefined(applyRequest(landed.store, stale))
    assert.throws(() => applyRequest(landed.store, { request: second.request, isStale: false }), "Conflict")
    assert.isTrue(markStale({ request: waiting.request, isStale: false }, landed.changes).isStale)
  })
})
