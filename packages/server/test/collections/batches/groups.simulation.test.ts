/** Random calls of a function have the same results, data and changes in groups, under faults, as alone without any. */
import { Effect, Fiber } from "effect"
import { expect, it } from "vitest"
import { Prng } from "@weft/domain/testing/Prng"
import { type Extra, play, type Stage, transfers } from "./bank.ts"

const [firstSeed, histories] = [Number(process.env["WEFT_SEED"] ?? 1), Number(process.env["WEFT_HISTORIES"] ?? 12)]

const common: ReadonlyArray<Extra> = ["fee", "note", "clear", "version", "nap"]
const rare: ReadonlyArray<Extra> = ["die", "invalid", "hook", "sleep", "acquire"]

const faults: ReadonlyArray<(stage: Stage, prng: Prng) => Effect.Effect<unknown, unknown>> = [
  ({ fibers }, prng) => Effect.forkChild(Fiber.interrupt(prng.pick(fibers))),
  ({ revoke }) => revoke,
  // Requests and responses in flight are lost.
  ({ client, network }) => Effect.sync(() => network.cut(client.host)),
  // The client fails over, while the first server goes on with what it has received.
  ({ network }) => Effect.sync(() => network.partition((from, to) => from === "one" || to === "one"))
]

/** Whether only a fault decides if such a call has taken effect. */
const isOpen = (outcome: unknown) => ["interrupted", "Denied", "CommitUnknown"].includes(outcome as string)

it.each(Array.from({ length: histories }, (_, i) => firstSeed + i))("history %i", async (seed) => {
  const prng = new Prng(seed)
  const count = prng.between(30, 90)
  const extras: Record<number, Extra> = {}
  for (let left = prng.between(0, 16); left > 0; left--) extras[prng.between(4, count)] = prng.pick(common)
  if (prng.chance(0.4)) extras[prng.between(4, count)] = prng.pick(rare)
  const storeMillis = prng.pick([undefined, 2, 5, 5])
  const scene = {
    calls: transfers(count, extras, prng.pick([3, 60, 1000]), seed),
    name: prng.pick(["transfer", "patient"] as const),
    keyOf: prng.chance(0.3) ? ({ id }: { id: number }) => `key ${id}` : undefined
  }
  const chosen = faults.filter(() => prng.chance(0.45))
  const meanwhile = (stage: Stage) =>
    Effect.forEach(chosen, (fault) =>
      Effect.andThen(Effect.sleep(prng.between(0, 6 + 12 * (storeMillis ?? 0))), () => fault(stage, prng))
    )
  const setting = { seed, hasNoCache: prng.chance(0.2) }
  const grouped = await play({ ...scene, storeMillis, meanwhile, setting })
  const { changes, data, outcomes } = grouped.same
  expect([grouped.groups > 0, grouped.late]).toEqual([true, []])
  if (!chosen.includes(faults[1]!))
    expect(outcomes.filter((each) => each !== "interrupted" && isOpen(each))).toEqual([])
  expect(data.log.filter((id) => outcomes[id] === "Denied")).toEqual([])
  const calls = scene.calls.filter(({ id }) => !isOpen(outcomes[id]) || data.log.includes(id))
  const { same } = await play({ ...scene, calls }, false)
  const known = calls.map(({ id }, i) => (isOpen(outcomes[id]) ? same.outcomes[i] : outcomes[id]))
  expect({ outcomes: known, data, changes }).toEqual(same)
})
