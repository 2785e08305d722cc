/** Which work of a journal a run must claim. The journals are written by hand, as crashes and earlier releases leave them. */
import { assert, it } from "@effect/vitest"
import { UnclaimedWork } from "../../../../src/work/workflows/run/UnclaimedWork.ts"
import { begunWork, knownLabels } from "../../../../src/work/workflows/stored/begunWork.ts"
import { splitLabel } from "../../../../src/work/workflows/stored/entries.ts"
import { Journal } from "../../../../src/work/workflows/stored/Journal.ts"
import { WaitNames } from "../../../../src/work/workflows/stored/WaitNames.ts"

type Entries = Record<string, object>

const journalOf = (entries: Entries) =>
  new Journal(
    Object.entries({ "start ": { at: 10, value: {} }, ...entries }).map(([label, entry]) => [
      ["Order", "id", ...splitLabel(label)],
      Object.assign({ at: 20, value: null }, entry)
    ])
  )

const unclaimedIn = (entries: Entries, reached: ReadonlyArray<string>) => {
  const run = { journal: journalOf(entries), patches: { reached: new WaitNames(reached) }, uses: new Map() }
  return new UnclaimedWork(run as never).all.map(({ label }) => label)
}

const done = (at: number, more = {}) => ({ at, value: { value: null }, ...more })
const events = (at: number, ...value: Array<[string, Array<string>]>) => ({ "events 0": { at, value } })
const resetOf = (label: string) => events(50, ["reset", [label]])
const inside = (...around: Array<string>) => ({ value: { phase: "", around } })
const restarted = events(50, ["delivered", ["interrupt #1"]], ["reset", ["interrupt "]])
const [card, alert, child] = ["step card/1", "step alert/1", "signal child/Ship/1"]

const cases: Record<string, [entries: Entries, unclaimed: Array<string>, reached?: Array<string>]> = {
  "a step that a crash has cut off": [{ "started card/1": { value: "running" } }, [card]],
  "a step that has failed and was resumed": [{ "started card/1": { value: "failed" } }, []],
  "the trace of an unknown step": [{ "started (unknown)/1": { value: "interrupted" } }, []],
  "a finished step whose start is still on record": [
    { "started card/1": { value: "running" }, [card]: done(30) },
    [card]
  ],
  "a detached child": [{ "detached child/Ship/1": {} }, [child]],
  "a detached child of an earlier start": [{ "detached child/Ship/1": { at: 5 } }, []],
  "a wait for a signal": [{ "awaited signal go": {} }, ["signal go"]],
  "a wait of an earlier start": [{ "awaited signal go": { at: 5 } }, []],
  "a wait whose outcome a resume has reset": [{ "awaited signal go": { at: 60 }, ...resetOf("signal go") }, []],
  "a signal that nobody has received": [{ "signal go": done(20) }, []],
  "the place of a child that has stopped": [
    { [`awaited ${child}`]: inside(), "owned child/Ship/1": { value: { state: "stopped" } } },
    []
  ],
  "the place of a race without a winner": [{ "awaited signal raceAll/quote": {} }, []],
  "the record of a stall": [{ "awaited awaited ": {} }, []],
  "work inside a race of a finished step": [
    {
      "step outer/1": done(40),
      "signal raceAll/quote": done(30),
      [`awaited ${card}`]: inside("step outer/1", "signal raceAll/quote")
    },
    ["step outer/1"]
  ],

  "work after a reset failure, before the run comes to that": [{ [alert]: done(30), ...resetOf(card) }, [alert]],
  "work after a reset failure": [{ [alert]: done(30), ...resetOf(card) }, [], [card]],
  "work that began before a resume, and ended after it": [
    { [alert]: done(60, { took: 20 }), ...resetOf(card) },
    [],
    [card]
  ],
  "work that began after a resume": [{ [alert]: done(60), ...resetOf(card) }, [alert], [card]],
  "work before a reset failure": [
    { [alert]: done(30), [`awaited ${card}`]: { at: 40 }, ...resetOf(card) },
    [alert],
    [card]
  ],
  "work after a reset failure whose time is not on record": [
    { [alert]: done(30), [`awaited ${card}`]: { at: 60 }, ...resetOf(card) },
    [],
    [card]
  ],
  "work after a failure that a resume has kept": [
    { [alert]: done(30), [`awaited halt ${card}`]: { at: 50 } },
    [],
    [card]
  ],
  "work inside a reset step": [{ [alert]: done(30), [`awaited ${alert}`]: inside(card), ...resetOf(card) }, []],
  "work inside a reset race": [
    { [alert]: done(30), [`awaited ${alert}`]: inside("signal raceAll/quote"), ...resetOf("signal raceAll/quote") },
    [alert]
  ],

  "a step before the interrupt of a restarted child": [{ [card]: done(30), ...restarted }, [card]],
  "a step in the interrupt handler of a restarted child": [
    { [alert]: done(30, { isAfterInterrupt: true }), ...restarted },
    []
  ],
  "a wait of a restarted child": [{ "awaited signal go": {}, ...restarted }, []],
  "a wait of a restarted child that has never got its interrupt": [
    { "awaited signal go": {}, ...resetOf("interrupt ") },
    ["signal go"]
  ]
}

for (const [what, [entries, unclaimed, reached = []]] of Object.entries(cases))
  it(`a run ${unclaimed.length > 0 ? "must" : "need not"} claim ${what}`, () =>
    assert.deepStrictEqual(unclaimedIn(entries, reached), unclaimed))

it("finds the place of a race in the record of the work inside it", () => {
  const journal = journalOf({
    "signal raceAll/quote": done(30),
    [`awaited ${card}`]: inside("step outer/1", "signal raceAll/quote")
  })
  assert.deepStrictEqual(
    begunWork(journal, () => true).map(({ around }) => around),
    [["step outer/1"]]
  )
})

const known: Record<string, Entries> = {
  "the place of its nested work": { [`awaited ${alert}`]: inside(card) },
  "an event of its nested work": events(20, ["cancelled", [`${card}#1`, "signal go#1"]]),
  "its delivery": events(20, ["delivered", [`${card}#1`]]),
  "a resume": resetOf(card)
}

for (const [what, entries] of Object.entries(known))
  it(`a step is not new if the journal has ${what}`, () => assert.include(knownLabels(journalOf(entries)), card))
