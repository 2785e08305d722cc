/**
 * Replicas of all kinds work on one subscription, while they are stopped and killed, and their store stalls. Handlers
 * fail at random. No two handlers may overlap, and each must get the first message that has not succeeded yet, or
 * repeat the one before it after a fault.
 */
import { Effect, Exit } from "effect"
import { expect, it } from "vitest"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { Replicas, sides } from "./Replicas.ts"

const firstSeed = chooseSeed()
const seeds = Array.from({ length: isFullScale ? 100 : 2 }, (_, i) => firstSeed + i)

const history = Effect.fnUntraced(function* (site: Replicas, prng: Prng, hasFaults: boolean) {
  const violations: Array<string> = []
  let [published, succeeded, started] = [0, 0, 0]
  let active: number | undefined
  const start = () => {
    const id = started++
    const replica = site.start(prng.pick(sides), ({ value }) => {
      if (active !== undefined) violations.push(`${id} began ${value} beside ${active}`)
      if (value !== succeeded + 1 && !(hasFaults && value === succeeded))
        violations.push(`${id} began ${value} after ${succeeded}`)
      active = id
      const outcome = prng.chance(0.2) ? Effect.fail("no luck") : Effect.void
      return Effect.onExit(Effect.delay(outcome, prng.pick([0, 5, 300, 3_000])), (exit) =>
        Effect.sync(() => {
          active = undefined
          if (Exit.isSuccess(exit)) succeeded = value
        })
      )
    })
    return { ...replica, id }
  }
  const replicas = [start(), start(), start()]
  for (let step = 0; step < 30; step++) {
    yield* site.publish(...Array.from({ length: prng.below(4) }, () => ++published))
    yield* Effect.sleep(prng.pick([5, 50, 500, 2_000, 12_000]) * prng.unit())
    const event = prng.pick(hasFaults ? ["stop", "kill", "stall", "none"] : ["stop", "none"])
    if (event === "stall") site.stall(prng.pick([1_000, 8_000, 25_000]))
    if (event !== "stop" && event !== "kill") continue
    const victim = replicas.find(({ id }) => id === active && prng.chance(0.7)) ?? prng.pick(replicas)
    replicas[replicas.indexOf(victim)] = start()
    if (event === "stop") yield* Effect.forkChild(victim.stop)
    else {
      victim.host.pause()
      if (active === victim.id) active = undefined
    }
  }
  for (let seconds = 0; seconds < 600 && succeeded < published; seconds++) yield* Effect.sleep("1 second")
  return { violations, unhandled: published - succeeded }
})

it.for(seeds)("replicas keep the order, lose nothing, and never overlap, with seed %i", async (seed) => {
  const site = new Replicas(seed)
  // Graceful stops alone must repeat nothing.
  const observed = await site.play(history(site, new Prng(seed), seed % 2 === 0))
  expect(observed, `WEFT_SEED=${seed} replays this`).toEqual({ violations: [], unhandled: 0 })
})
