/**
 * A process sends the server hints: where the first key of a range is (its front, see `Fronts.ts`), and which values it
 * has cached. That must change no result, whatever other processes have written meanwhile. So three processes write in
 * a random order, and each result is compared with a store in memory.
 */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { Entry, Range, Reply, Write } from "@weft/domain/core/commits/Commit"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { textOf, value } from "../file/support.ts"
import { Client } from "../redis/support.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { open } from "./operations/support.ts"

const steps = isFullScale ? 20_000 : 1000

const randomKey = (prng: Prng): string => `${prng.pick(["a", "b"])}${prng.below(10)}`

const randomWrite = (prng: Prng): Write => {
  const roll = prng.unit()
  if (roll < 0.5) return { _tag: "Set", key: randomKey(prng), value: value(`${prng.below(1000)}`) }
  if (roll < 0.57) return { _tag: "Delete", key: randomKey(prng) }
  if (roll < 0.62) return { _tag: "DeleteRange", start: prng.pick(["a", "a3", "b"]), end: randomKey(prng) }
  // If the key is present, this refuses its request after the writes before it.
  if (roll < 0.65) return { _tag: "Add", key: randomKey(prng), delta: 1 }
  const [from, other] = prng.shuffle(["a", "b"])
  return { _tag: "Take", from: from!, limit: prng.between(1, 3), to: prng.pick([other, undefined]), suffix: "" }
}

const randomRange = (prng: Prng): Range => ({
  start: prng.pick(["a", "a3", "b"]),
  end: prng.pick(["b", "b5", "c"]),
  limit: prng.pick([0, 1, 2, undefined]),
  reverse: prng.chance(0.2)
})

const show = (entries: ReadonlyArray<Entry>): string =>
  entries.map(({ cell, key }) => `${key}=${textOf(cell.value)}`).join(" ")

const showTaken = (reply: Reply) => (reply._tag === "Committed" ? (reply.taken ?? []).map(show) : reply._tag)

/** Returns a step that any client can run. It makes one call, so the cache of its process may be far behind. */
const randomStep = (prng: Prng) => {
  const some = <A>(make: (prng: Prng) => A) => Array.from({ length: prng.between(1, 3) }, () => make(prng))
  if (prng.chance(0.4)) {
    const request = { keys: some(randomKey), ranges: some(randomRange) }
    return (client: Client) =>
      Effect.map(client.store.read(request), ({ cells, ranges }): unknown => [
        cells.map((cell) => textOf(cell?.value)),
        ranges.map(show)
      ])
  }
  // The server saves the cells of a long batch before its end.
  const batch = Array.from({ length: prng.chance(0.05) ? 30 : prng.between(1, 3) }, () => some(randomWrite))
  return (client: Client, base: number) =>
    Effect.map(client.store.commit(batch.map((writes) => client.request(base, writes))), (replies): unknown =>
      replies.map(showTaken)
    )
}

onPostgres("the cached state of a process on PostgreSQL", ({ url }) => {
  const seed = chooseSeed()
  // With a short log, the server often can't tell what a process has missed.
  for (const recentCommits of [4, 8192])
    it.live(`never makes a result wrong, with a log of ${recentCommits} commits (replay: WEFT_SEED=${seed})`, () =>
      Effect.gen(function* () {
        const prng = new Prng(seed)
        const options = { namespace: `log of ${recentCommits}`, limits: { recentCommits } }
        const processes = yield* Effect.forEach([1, 2, 3], () => open(url(), options))
        const reference = new Client(MemoryBackend.make())
        const [base, referenceBase] = [yield* processes[0]!.version, yield* reference.version]
        let client = processes[0]!
        for (let i = 0; i < steps; i++) {
          if (prng.chance(0.4)) client = prng.pick(processes)
          const step = randomStep(prng)
          assert.deepStrictEqual(yield* step(client, base), yield* step(reference, referenceBase), `step ${i}`)
        }
      })
    )
})
