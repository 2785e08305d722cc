/**
 * Tests `WeftWorkflow.patched`, which says whether an execution runs newly deployed code: after a worker's stop, after
 * a resume, and with a wrong `before`. A resume bypasses a patch if the retried step now succeeds, so that the fallback
 * with the patch is not reached. An operator waives a patch by `resume --step`. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import { Activity } from "effect/workflow"
import type { Next } from "../../../src/work/workflows/operations/patches.ts"
import { patched } from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, race, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { all, asChild, aWhile, beside, type Code, law, resumeWith } from "./laws.ts"

const ifPatched = (name: string, before: Next, next: Code, old: Code = Effect.void) =>
  Effect.flatMap(patched(name, { before }), (isNew) => (isNew ? next : old))

/** Starts an execution on the first release. `deploy` replaces the worker by one that has never run anything. */
const released = Effect.fnUntraced(function* (first: Code, options?: Parameters<typeof scenario>[1]) {
  let code = first
  const it = yield* scenario(() => code, options)
  let worker = yield* it.work
  yield* all(it.start, aWhile)
  const deploy = Effect.fnUntraced(function* (next: Code) {
    yield* worker.stop
    code = next
    worker = yield* it.work
  })
  return { ...it, deploy, failure: Effect.map(Effect.andThen(aWhile, it.job), (job) => job?.failure ?? "") }
})

for (const [what, grace, around] of [
  ["without a grace period", 0, (self: Code) => self],
  ["after its grace period", 1_000, (self: Code) => self],
  ["although it began in the grace period", 1_000, (self: Code) => step("outer", Effect.delay(self, 3_500))]
] as const)
  law(`no patch replaces a step that a stop has interrupted ${what}`, function* ({ does, log, slow }) {
    const it = yield* released(around(slow("A")), { grace })
    yield* all(it.deploy(around(ifPatched("B", { step: "A" }, does("B"), slow("A")))), it.result)
    assert.deepStrictEqual(log, ["A begins", "A begins", "A"])
  })

law("a step in flight is stored when the grace period begins", function* ({ slow }) {
  const it = yield* released(slow("A"), { grace: 1_000 })
  yield* all(Effect.forkChild(it.deploy(Effect.void)), Effect.sleep(200))
  assert.isDefined(yield* executions.entry(["Law", it.id], "awaited", "step A/1"))
})

law("a short sleep counts as begun if a stop has interrupted the next step", function* ({ does, log, slow }) {
  const old = all(sleep("nap", 10), slow("A"))
  const it = yield* released(all(signal("go"), old))
  yield* all(
    it.send("go"),
    Effect.sleep(500),
    it.deploy(all(ifPatched("B", { sleep: "nap" }, does("B")), old)),
    it.result
  )
  assert.notInclude(log, "B")
})

const declined = (name: string, times = 1) =>
  step(
    name,
    Effect.suspend(() => (times-- > 0 ? Effect.fail(`${name} is declined`) : Effect.void))
  )
const orWallet = (card: Code) => Effect.catch(card, () => ifPatched("wallet", { step: "ship" }, declined("wallet")))
const halts = { halts: true }

for (const [what, pay] of Object.entries<() => Code>({
  "a step": () => orWallet(declined("card")),
  "a retry": () => orWallet(Activity.retry(declined("card", 2), { times: 1, schedule: Schedule.spaced(1_500) })),
  "a timer": () => Effect.delay(orWallet(declined("card")), 100)
}))
  law(`each new worker continues when a resume bypasses the patch after ${what}`, function* ({ does, log }) {
    const code = all(pay(), signal("go"), does("ship"))
    const it = yield* released(code, halts)
    yield* all(it.deploy(code), resumeWith(it, "card"), aWhile, it.deploy(code), it.send("go"), aWhile)
    assert.deepStrictEqual(log, ["ship"])
  })

for (const [where, around] of Object.entries({ function: (self: Code) => self, race }))
  law(`a bypassed patch in a ${where} stalls an old worker, but not a new one`, function* ({ does, log }) {
    const card = declined("card")
    const code = around(all(orWallet(card), does("ship")))
    const it = yield* released(code, halts)
    yield* all(it.deploy(around(all(card, does("ship")))), resumeWith(it, "card"), aWhile, it.resume)
    assert.include(yield* it.failure, 'without the patch "wallet"')
    assert.deepStrictEqual(log, [])
    yield* all(it.deploy(code), it.result)
    assert.deepStrictEqual(log, ["ship"])
  })

law("a child that starts again may bypass its patch", function* ({ does, log }) {
  const card = Effect.tapError(declined("card"), () => patched("alert", { before: { step: "ship" } }))
  const child = yield* scenario(() => all(card, does("ship")), { workflow: "Child" })
  const { stop } = yield* child.work
  const it = yield* released(asChild(child), halts)
  yield* all(stop, child.work, it.resume, aWhile)
  assert.deepStrictEqual(log, ["ship"])
})

law("if a worker can't tell whether it has the patch, `resume --step` continues", function* ({ does, log }) {
  const code = step("outer", all(orWallet(declined("card")), does("ship")))
  const it = yield* released(code, halts)
  yield* all(it.deploy(code), resumeWith(it, "card"), aWhile)
  assert.include(yield* it.failure, `weft workflow resume Law ${it.id} --step ship`)
  yield* all(Effect.flip(resumeWith(it, "card")), resumeWith(it, "ship"), aWhile)
  assert.deepStrictEqual(log, ["ship"])
})

law("a resume that is sent twice waives no patch", function* ({ does, log }) {
  const [hint, old] = [Effect.ignore(declined("hint")), all(declined("pay 1"), does("pay 2"))]
  const it = yield* released(all(hint, patched("approve", { before: { step: ["pay 1", "pay 2"] } }), old), halts)
  yield* all(it.deploy(all(hint, old)), resumeWith(it, "pay 1"), aWhile, Effect.ignore(resumeWith(it, "pay 1")))
  assert.include(yield* it.failure, 'without the patch "approve"')
  assert.deepStrictEqual(log, [])
})

law("a repeated step may bypass a patch in the fallback of its own code", function* ({ does, log }) {
  let card: Code = Effect.fail("declined")
  const it = yield* released(step("order", all(orWallet(Effect.suspend(() => card)), does("ship"))), halts)
  card = Effect.void
  yield* all(it.resume, aWhile)
  assert.deepStrictEqual(log, ["ship"])
})

for (const what of ["comes before the failure", "is on the new path, too"])
  law(`no command waives a patch that ${what}`, function* ({ does, log }) {
    const isBefore = what.includes("before")
    const first = isBefore ? Effect.void : Effect.ignore(declined("hint"))
    const old = all(declined("card"), signal("go"), does("ship"))
    const it = yield* released(all(first, patched("check", { before: { step: "ship" } }), old), halts)
    yield* isBefore ? all(it.deploy(old), it.resume) : all(it.resume, aWhile, it.deploy(old))
    yield* all(it.send("go"), aWhile)
    assert.include(yield* it.failure, "Deploy code that calls patched")
    yield* all(Effect.flip(resumeWith(it, "ship")), aWhile)
    assert.deepStrictEqual(log, [])
  })

for (const what of ["step", "interrupt", "detached child"] as const)
  law(`the replay of an old failure skips a new ${what}`, function* ({ does, log }) {
    const other = yield* scenario((key) => (key === "a" ? signal("never") : does("child")), { workflow: "Other" })
    const handler: Code = {
      step: does("alert"),
      interrupt: other.workflow.interrupt(other.id),
      "detached child": other.workflow.execute({ key: "b" }, { detached: true } as {})
    }[what]
    const card = declined("card")
    const it = yield* released(orWallet(card), halts)
    yield* all(other.work, other.start, it.deploy(Effect.catch(card, () => handler)))
    yield* all(resumeWith(it, "card"), it.result, aWhile)
    assert.deepStrictEqual([log, yield* other.state], [[], "suspended"])
  })

for (const suspends of [false, true])
  law(`a typo in 'before' runs one wrong step${suspends ? ", and suspends" : ""}`, function* ({ does, log, undone }) {
    const month = (i: number, prefix?: string) => {
      const fee = beside(does(`fee ${i}`), suspends ? sleep(`fee ${i}`, 1_500) : Effect.void)
      const added = prefix ? ifPatched(`fee ${i}`, { signal: prefix + i }, fee) : Effect.void
      return all(undone(step(`charge ${i}`, Effect.void), "refund"), added, signal(`month ${i}`))
    }
    const year = (prefix?: string) => all(...[1, 2, 3, 4].map((i) => month(i, prefix)))
    const it = yield* released(year())
    yield* all(it.send("month 1"), it.send("month 2"), aWhile, it.deploy(year("month-")), it.resume, aWhile, it.resume)
    assert.match(yield* it.failure, /has failed.*patch "fee 1".*step "charge 2".*signal month-1/)
    yield* all(it.deploy(year("month ")), it.send("month 3"), it.send("month 4"), it.resume, it.result)
    assert.deepStrictEqual(log, ["fee 1", "fee 4"])
  })

for (const what of ["begins a step", "suspends", "fails"] as const)
  law(
    `a wrong 'before' stops an execution before it ${what}, and an interrupt ends it`,
    function* ({ does, log, undone }) {
      const old = all(undone(does("book"), "cancel"), signal("go"))
      const it = yield* released(old)
      yield* it.deploy(
        all(ifPatched("fee", { step: "typo" }, does("fee")), old, what === "fails" ? Effect.fail("no") : does("ship"))
      )
      yield* what === "suspends" ? it.resume : it.send("go")
      assert.include(yield* it.failure, 'had already finished the step "book"')
      assert.deepStrictEqual(log, ["book", "fee"])
      yield* all(it.interrupt, Effect.exit(it.result))
      assert.deepStrictEqual(log, ["book", "fee", "cancel"])
    }
  )

const [book, ship] = [step("book", Effect.void), step("ship", Effect.void)]
const replaced = ifPatched("post", { step: "ship" }, all(step("post", Effect.void), step("track", Effect.void)), ship)

for (const [what, code] of Object.entries<Code>({
  "runs in parallel": beside(replaced, book),
  "was moved after the step in `before`": all(patched("fee", { before: { step: "ship" } }), ship, book),
  "is the patched step itself": ifPatched("book", { step: "ship" }, book)
}))
  law(`a finished step may follow a new patch if it ${what}`, function* () {
    const it = yield* released(all(book, signal("go")))
    yield* all(it.deploy(all(code, sleep("replay", 1_500))), it.resume, aWhile)
    assert.strictEqual(yield* it.state, "ended")
  })

law("a finalizer step that ran after a failure may follow a patch that the resume takes", function* () {
  const code = Effect.ensuring(all(declined("card"), replaced), Effect.orDie(book))
  const it = yield* released(all(code, sleep("replay", 1_500)), halts)
  yield* all(resumeWith(it, "card"), aWhile)
  assert.strictEqual(yield* it.state, "ended")
})
