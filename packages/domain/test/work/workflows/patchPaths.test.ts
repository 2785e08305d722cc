/**
 * Tests `WeftWorkflow.patched` (like Temporal's) after a worker's shutdown, after a resume, and with a wrong `before`.
 * `before` names the old work that follows the patch, and `patched` returns `false` if that has started. Once it has
 * returned `true`, code without the patch stalls at that work: its job is retried, as after a non-determinism error. A
 * resume bypasses a patch if the retried step (activity) now succeeds, so that the fallback with the patch is not
 * reached. An operator waives a patch by `resume --step`. `does(name)` is a step that logs (`laws.ts`).
 */
import { assert } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import { Activity, Workflow } from "effect/workflow"
import type { Next } from "../../../src/work/workflows/operations/patches.ts"
import { added as markAdded, patched, removed } from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, promiseOf, race, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { executeChild, failingStep, inOrder, inParallel, law, resumeWith, wait3s, type WorkflowCode } from "./laws.ts"

const ifPatched = (name: string, before: Next, next: WorkflowCode, old: WorkflowCode = Effect.void) =>
  Effect.flatMap(patched(name, { before }), (isNew) => (isNew ? next : old))

const bug = Effect.die("a bug")

/** Starts an execution with the code `first`. `deploy` replaces the worker by a fresh one with other code. */
const startRelease = Effect.fnUntraced(function* (first: WorkflowCode, options?: Parameters<typeof scenario>[1]) {
  let code = first
  const app = yield* scenario(() => code, options)
  let worker = yield* app.work
  yield* inOrder(app.start, wait3s)
  const deploy = Effect.fnUntraced(function* (next: WorkflowCode) {
    yield* worker.stop
    code = next
    worker = yield* app.work
  })
  return { ...app, deploy, failure: Effect.map(Effect.andThen(wait3s, app.job), (job) => job?.failure ?? "") }
})

for (const [what, grace, around] of [
  ["without a grace period", 0, (self: WorkflowCode) => self],
  ["after its grace period", 1_000, (self: WorkflowCode) => self],
  ["although it began in the grace period", 1_000, (self: WorkflowCode) => step("outer", Effect.delay(self, 3_500))]
] as const)
  law(`patched is false if a shutdown has cut off the old step ${what}`, function* ({ does, log, slow }) {
    const app = yield* startRelease(around(slow("A")), { grace })
    yield* inOrder(app.deploy(around(ifPatched("B", { step: "A" }, does("B"), slow("A")))), app.result)
    assert.deepStrictEqual(log, ["A begins", "A begins", "A"])
  })

law("a worker records its running step as soon as its shutdown begins", function* ({ slow }) {
  const app = yield* startRelease(slow("A"), { grace: 1_000 })
  yield* inOrder(Effect.forkChild(app.deploy(Effect.void)), Effect.sleep(200))
  assert.isDefined(yield* executions.entry(["Law", app.id], "awaited", "step A/1"))
})

law("patched is false before a short sleep, if a shutdown cut off the next step", function* ({ does, log, slow }) {
  const old = inOrder(sleep("nap", 10), slow("A"))
  const app = yield* startRelease(inOrder(signal("go"), old))
  yield* inOrder(
    app.send("go"),
    Effect.sleep(500),
    app.deploy(inOrder(ifPatched("B", { sleep: "nap" }, does("B")), old)),
    app.result
  )
  assert.notInclude(log, "B")
})

for (const [what, wait, before] of [
  ["a short sleep", sleep("nap", 10), { sleep: "nap" }],
  ["a signal that came early", signal("early"), { signal: "early" }],
  ["a sleep that lost to such a signal", Effect.raceFirst(signal("early"), sleep("limit", 90_000)), { sleep: "limit" }]
] as const)
  law(`patched is false before ${what}, if the run stalled right after it`, function* ({ does, log }) {
    const app = yield* startRelease(inOrder(signal("go"), wait, bug), { escapes: true })
    yield* inOrder(app.send("early"), app.send("go"), wait3s)
    yield* inOrder(app.deploy(inOrder(signal("go"), ifPatched("B", before, does("B")), wait)), app.result)
    assert.deepStrictEqual(log, [])
  })

law("patched stays true if the run stalled before it stored that", function* ({ log, note }) {
  const code = inOrder(
    signal("go"),
    ifPatched("B", { signal: "go again" }, note("new"), note("old")),
    signal("go again")
  )
  const app = yield* startRelease(inOrder(code, bug), { escapes: true })
  yield* inOrder(app.send("go again"), app.send("go"), wait3s, app.deploy(code), app.result)
  assert.deepStrictEqual(new Set(log), new Set(["new"]))
})

law("patched stays true in a compensation, where labels have a suffix", function* ({ does, log, note }) {
  const refund = inOrder(
    signal("go"),
    ifPatched("B", { race: "race" }, note("new"), note("old")),
    race(signal("early"))
  )
  const failsWith = (compensation: WorkflowCode) =>
    inOrder(
      Workflow.withCompensation(does("A"), () => Effect.orDie(compensation)),
      failingStep
    )
  const refused = patched("without a successor", { before: {} })
  const app = yield* startRelease(failsWith(inOrder(refund, refused)), { escapes: true })
  yield* inOrder(app.send("early"), wait3s, app.send("go"), wait3s, app.deploy(failsWith(refund)), app.resume)
  yield* Effect.exit(app.result)
  assert.deepStrictEqual(log, ["A", "new", "new"])
})

law("patched is false before a short sleep, if a shutdown has cut off the next one", function* ({ does, log }) {
  const naps = inOrder(sleep("nap", 10), sleep("next nap", 900))
  const app = yield* startRelease(inOrder(signal("go"), naps), { grace: 0 })
  yield* inOrder(app.send("go"), Effect.sleep(400))
  yield* inOrder(app.deploy(inOrder(signal("go"), ifPatched("B", { sleep: "nap" }, does("B")), naps)), app.result)
  assert.deepStrictEqual(log, [])
})

law("patched is true before a step that a stalled run had only asked for", function* ({ does, log }) {
  const app = yield* startRelease(inParallel(does("A"), bug), { escapes: true })
  yield* inOrder(app.deploy(inOrder(ifPatched("B", { step: "A" }, does("B")), does("A"))), app.result)
  assert.deepStrictEqual(log, ["B", "A"])
})

/** A step that fails `times` times, and then succeeds. */
const declined = (name: string, times = 1) =>
  step(
    name,
    Effect.suspend(() => (times-- > 0 ? Effect.fail(`${name} is declined`) : Effect.void))
  )
/** Adds a fallback for `card`. The fallback has the patch "wallet", whose new step fails once. */
const orWallet = (card: WorkflowCode) =>
  Effect.catch(card, () => ifPatched("wallet", { step: "ship" }, declined("wallet")))
const halts = { halts: true }

for (const [what, pay] of Object.entries<() => WorkflowCode>({
  "a step": () => orWallet(declined("card")),
  "a retry": () => orWallet(Activity.retry(declined("card", 2), { times: 1, schedule: Schedule.spaced(1_500) })),
  "a promise": () => inOrder(promiseOf(100), orWallet(declined("card")))
}))
  law(`patched code continues if a resume bypasses the patch after ${what}`, function* ({ does, log }) {
    const code = inOrder(pay(), signal("go"), does("ship"))
    const app = yield* startRelease(code, halts)
    yield* inOrder(app.deploy(code), resumeWith(app, "card"), wait3s, app.deploy(code), app.send("go"), wait3s)
    assert.deepStrictEqual(log, ["ship"])
  })

for (const [where, around] of Object.entries({ function: (self: WorkflowCode) => self, race }))
  law(`a bypassed patch in a ${where} stalls old code, but not patched code`, function* ({ does, log }) {
    const card = declined("card")
    const code = around(inOrder(orWallet(card), does("ship")))
    const app = yield* startRelease(code, halts)
    yield* inOrder(app.deploy(around(inOrder(card, does("ship")))), resumeWith(app, "card"), wait3s, app.resume)
    assert.include(yield* app.failure, 'without the patch "wallet"')
    assert.deepStrictEqual(log, [])
    yield* inOrder(app.deploy(code), app.result)
    assert.deepStrictEqual(log, ["ship"])
  })

law("a restarted child completes, although it no longer reaches its patch", function* ({ does, log }) {
  const card = Effect.tapError(declined("card"), () => patched("alert", { before: { step: "ship" } }))
  const child = yield* scenario(() => inOrder(card, does("ship")), { workflow: "Child" })
  const { stop } = yield* child.work
  const app = yield* startRelease(executeChild(child), halts)
  yield* inOrder(stop, child.work, app.resume, wait3s)
  assert.deepStrictEqual(log, ["ship"])
})

law("a bypassed patch inside a step stalls until `resume --step` waives it", function* ({ does, log }) {
  const code = step("outer", inOrder(orWallet(declined("card")), does("ship")))
  const app = yield* startRelease(code, halts)
  yield* inOrder(app.deploy(code), resumeWith(app, "card"), wait3s)
  assert.include(yield* app.failure, `weft workflow resume Law ${app.id} --step ship`)
  yield* inOrder(Effect.flip(resumeWith(app, "card")), resumeWith(app, "ship"), wait3s)
  assert.deepStrictEqual(log, ["ship"])
})

law("repeating a `resume --step` does not waive a patch by accident", function* ({ does, log }) {
  const [hint, old] = [Effect.ignore(declined("hint")), inOrder(declined("pay 1"), does("pay 2"))]
  const app = yield* startRelease(
    inOrder(hint, patched("approve", { before: { step: ["pay 1", "pay 2"] } }), old),
    halts
  )
  yield* inOrder(
    app.deploy(inOrder(hint, old)),
    resumeWith(app, "pay 1"),
    wait3s,
    Effect.ignore(resumeWith(app, "pay 1"))
  )
  assert.include(yield* app.failure, 'without the patch "approve"')
  assert.deepStrictEqual(log, [])
})

law("a retried step completes, although it bypasses a patch inside itself", function* ({ does, log }) {
  let card: WorkflowCode = Effect.fail("declined")
  const app = yield* startRelease(step("order", inOrder(orWallet(Effect.suspend(() => card)), does("ship"))), halts)
  card = Effect.void
  yield* inOrder(app.resume, wait3s)
  assert.deepStrictEqual(log, ["ship"])
})

for (const what of ["comes before the failure", "is on the new path, too"])
  law(`resume --step can't waive a patch that ${what}`, function* ({ does, log }) {
    const isBefore = what.includes("before")
    const first = isBefore ? Effect.void : Effect.ignore(declined("hint"))
    const old = inOrder(declined("card"), signal("go"), does("ship"))
    const app = yield* startRelease(inOrder(first, patched("check", { before: { step: "ship" } }), old), halts)
    yield* isBefore ? inOrder(app.deploy(old), app.resume) : inOrder(app.resume, wait3s, app.deploy(old))
    yield* inOrder(app.send("go"), wait3s)
    assert.include(yield* app.failure, "Deploy code that calls patched")
    yield* inOrder(Effect.flip(resumeWith(app, "ship")), wait3s)
    assert.deepStrictEqual(log, [])
  })

for (const what of ["step", "interrupt", "detached child"] as const)
  law(`a replay of the old failure, to find the patch, starts no new ${what}`, function* ({ does, log }) {
    const other = yield* scenario((key) => (key === "a" ? signal("never") : does("child")), { workflow: "Other" })
    const handler: WorkflowCode = {
      step: does("alert"),
      interrupt: other.workflow.interrupt(other.id),
      "detached child": other.workflow.execute({ key: "b" }, { detached: true } as {})
    }[what]
    const card = declined("card")
    const app = yield* startRelease(orWallet(card), halts)
    yield* inOrder(other.work, other.start, app.deploy(Effect.catch(card, () => handler)))
    yield* inOrder(resumeWith(app, "card"), app.result, wait3s)
    assert.deepStrictEqual([log, yield* other.state], [[], "suspended"])
  })

for (const suspends of [false, true])
  law(
    `a typo in 'before' halts after one step that is marked as added${suspends ? ", which suspends" : ""}`,
    function* ({ does, log, undone }) {
      const month = (i: number, prefix?: string) => {
        const fee = inParallel(does(`fee ${i}`), suspends ? sleep(`fee ${i}`, 1_500) : Effect.void)
        const added = prefix ? ifPatched(`fee ${i}`, { signal: prefix + i }, fee) : Effect.void
        return inOrder(
          markAdded(`fee ${i}`),
          undone(step(`charge ${i}`, Effect.void), "refund"),
          added,
          signal(`month ${i}`)
        )
      }
      const year = (prefix?: string) => inOrder(...[1, 2, 3, 4].map((i) => month(i, prefix)))
      const app = yield* startRelease(year())
      yield* inOrder(
        app.send("month 1"),
        app.send("month 2"),
        wait3s,
        app.deploy(year("month-")),
        app.resume,
        wait3s,
        app.resume
      )
      assert.match(yield* app.failure, /has failed.*patch "fee 1".*step "charge 2".*signal month-1/)
      yield* inOrder(app.deploy(year("month ")), app.send("month 3"), app.send("month 4"), app.resume, app.result)
      assert.deepStrictEqual(log, ["fee 1", "fee 4"])
    }
  )

for (const what of ["begins a step", "suspends", "fails"] as const)
  law(
    `a wrong 'before' halts the execution before it ${what}, and an interrupt compensates it`,
    function* ({ does, log, undone }) {
      const old = inOrder(undone(does("book"), "cancel"), signal("go"))
      const app = yield* startRelease(old)
      yield* app.deploy(
        inOrder(
          markAdded("fee"),
          ifPatched("fee", { step: "typo" }, does("fee")),
          old,
          what === "fails" ? Effect.fail("no") : does("ship")
        )
      )
      yield* what === "suspends" ? app.resume : app.send("go")
      assert.include(yield* app.failure, 'had already finished the step "book"')
      assert.deepStrictEqual(log, ["book", "fee"])
      yield* inOrder(app.interrupt, Effect.exit(app.result))
      assert.deepStrictEqual(log, ["book", "fee", "cancel"])
    }
  )

const [book, ship] = [step("book", Effect.void), step("ship", Effect.void)]
const replaced = ifPatched(
  "post",
  { step: "ship" },
  inOrder(step("post", Effect.void), step("track", Effect.void)),
  ship
)

for (const [what, code] of Object.entries<WorkflowCode>({
  "runs in parallel": inParallel(replaced, book),
  "was moved after the step in `before`": inOrder(
    patched("fee", { before: { step: "ship" } }),
    markAdded("ship"),
    ship,
    book
  ),
  "is the patched step itself": ifPatched("book", { step: "ship" }, book)
}))
  law(`a new patch is not reported as misplaced if the finished step ${what}`, function* () {
    const app = yield* startRelease(inOrder(book, signal("go")))
    yield* inOrder(app.deploy(inOrder(removed("go"), code, sleep("replay", 1_500))), app.resume, wait3s)
    assert.strictEqual(yield* app.state, "ended")
  })

law("a patch reached after a resume is not misplaced, although a finalizer step has run", function* () {
  const code = Effect.ensuring(inOrder(declined("card"), replaced), Effect.orDie(book))
  const app = yield* startRelease(inOrder(code, sleep("replay", 1_500)), halts)
  yield* inOrder(resumeWith(app, "card"), wait3s)
  assert.strictEqual(yield* app.state, "ended")
})
