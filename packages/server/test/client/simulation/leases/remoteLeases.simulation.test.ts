/**
 * Random histories of clients that lease jobs, items and tuples through two servers. They use only public handles, and
 * know nothing of payloads or cells. `WEFT_SEED` and `WEFT_HISTORIES` choose an exact range of seeds.
 *
 * Handlers fail, takers are interrupted, and clients die. Most clients have a lease duration of ten minutes, because
 * the end of a session would hide a lost lease. In two of five histories, the servers compete for backlogs, and faults
 * also hit right before and after their commits.
 */
import { expect, it } from "vitest"
import { count, expectNoViolations, first, kindsOf, timeout } from "../play.ts"
import { kinds } from "./api.ts"
import { ways } from "./Consumer.ts"
import { play } from "./History.ts"
import { aimedFaults } from "./Probe.ts"

/** Histories without one of these would prove less than they seem to. */
const mustOccur = [
  ...kinds.flatMap((kind) => ways[kind].map((way) => `delivery: ${kind}.${way}`)),
  ...["cut", "doubled"].flatMap((fault) => kindsOf(fault, ["lease", "end", "acknowledge", "finish"])),
  ...["done", "complete", "progress", "finish"].flatMap((call) => [`${call}: ok`, `stale: ${call}`]),
  ...kindsOf("fault", ["client killed", "client paused", "server killed", "server shut down"]),
  ...kindsOf("handler", ["succeeded", "failed", "interrupted"]),
  "delivery: after a lost session",
  ...kindsOf("conflict with a server", kinds),
  ...["jobs", "queue"].map((kind) => `conflict with a local worker: ${kind}`),
  // `Probe.ts` has the situations that a label can require.
  ...kinds.flatMap((kind) => [`committed: ${kind}.lease`, `committed: ${kind}.lease.collect`]),
  "calls cut before: *.lease.collect",
  ...aimedFaults.flatMap((fault) => [`${fault} before a commit`, `${fault} after a commit`])
]

it(`no lease is lost or doubled, and no stale call takes effect, in ${count} histories`, { timeout }, async () => {
  await expectNoViolations("remoteLeases.simulation", play, mustOccur)
})

it("the same seed always gives the same history", async () => {
  expect((await play(first)).log, `seed ${first}`).toEqual((await play(first)).log)
})
