/**
 * Random histories of three typed clients and three servers, with faults of messages, processes, tokens and the store.
 * `check.ts` has the invariants. The short form plays 20, `WEFT_SCALE=full` 20,000, and both continue until each kind
 * of fault and of outcome has occurred. `WEFT_SEED` and `WEFT_HISTORIES` choose an exact range of seeds.
 */
import { expect, it } from "vitest"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { faultNames } from "./faults.ts"
import { play } from "./History.ts"

const givenCount = process.env["WEFT_HISTORIES"]
const count = Number(givenCount ?? (isFullScale ? 20_000 : 20))
/** Each event of `mustOccur` must occur within this many histories. */
const coveringCount = 300
const first = chooseSeed()
/** A run continues after a violation, until this many histories have had one. */
const maxFaulty = Number(process.env["WEFT_MAX_FAULTY"] ?? 3)

const kindsOf = (prefix: string, names: ReadonlyArray<string>) => names.map((name) => `${prefix}: ${name}`)

/** Histories without one of these would prove less than they seem to. */
const mustOccur = [
  ...kindsOf("fault", faultNames),
  ...kindsOf("fault", ["delayed request", "delayed response", "lost request", "lost response", "doubled request"]),
  ...kindsOf("fault", ["call to the store", "wrong clock", "reconnect in a busy store"]),
  ...kindsOf("call", ["ok", "Overdrawn", "NotUnique", "CommitUnknown", "Unavailable", "Denied", "interrupted"]),
  ...kindsOf("call", ["withdrawn", "withdrawn in a crowd"]),
  ...kindsOf("batch", ["sent", "sent again"]),
  ...kindsOf("key", ["repeated", "repeated after CommitUnknown"]),
  ...kindsOf("holder", ["got the lock", "got an item", "replaced while it stood still"]),
  ...kindsOf("lock", ["ok", "LockLost"]),
  ...kindsOf("stream", ["change", "gap", "result of a query", "Denied"])
]

it(
  `calls take effect in order and as reported, stale holders can't commit, streams are exact, in ${count} histories`,
  { timeout: Math.max(count, coveringCount) * 5000 },
  async () => {
    const totals = new Map<string, number>()
    const before = process.cpuUsage()
    let [seed, faulty] = [first, 0]
    const missing = () => mustOccur.filter((kind) => !totals.has(kind))
    const continues = () => givenCount === undefined && seed < first + coveringCount && missing().length > 0
    for (; (seed < first + count || continues()) && faulty < maxFaulty; seed++) {
      const { counts, log, violations } = await play(seed)
      for (const [kind, n] of counts) totals.set(kind, (totals.get(kind) ?? 0) + n)
      if (violations.length > 0) faulty++
      const replay = `WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run client/simulation`
      expect.soft(violations, `${log.join("\n")}\nreplay: ${replay}`).toEqual([])
      if ((seed - first) % 500 === 499) console.log(`${seed - first + 1} of ${count} histories`)
    }
    const { system, user } = process.cpuUsage(before)
    const lines = [...totals].map(([kind, n]) => `${kind.padEnd(40)}${String(n).padStart(9)}`).sort()
    console.log(`seeds ${first} to ${seed - 1}, ${Math.round((system + user) / 1e6)} s of CPU\n${lines.join("\n")}`)
    if (seed - first >= 20) expect(totals.get("batch: history with one")).toBeGreaterThan((seed - first) / 2)
    if (seed - first >= coveringCount) expect(missing()).toEqual([])
  }
)

it("the same seed always gives the same history", async () => {
  for (let seed = first; seed < first + Math.min(Math.ceil(count / 10), 100); seed++)
    expect((await play(seed)).log, `seed ${seed}`).toEqual((await play(seed)).log)
})
