/** Work that kills its process must not take the other work of that process with it, whatever kind either is. */
import { Effect, Option, Schedule, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DQueue, DTopic } from "@weft/domain"
import { Site } from "../leases/Site.ts"
import type { Step } from "../outages/table.ts"

const news = DTopic.make("news", { value: Schema.Int })
const retry = Schedule.recurs(5)

interface Work {
  readonly put: Step
  readonly worker: (handler: () => Step) => Step
  readonly countDead: Effect.Effect<number, unknown, any>
}

const lengthOf = Effect.map(({ length }: ReadonlyArray<unknown>) => length)

const message = (name: string, options: object = { retry }): Work => {
  const subscribed = news.subscribe(name, { from: "start" })
  return {
    put: subscribed,
    worker: (handler) => Effect.flatMap(subscribed, ({ worker }) => worker(handler, options)),
    countDead: lengthOf(Effect.flatMap(subscribed, ({ deadLetters }) => deadLetters()))
  }
}

const kinds = {
  message,
  "message without `retry`": (name: string) => message(name, {}),
  job: (name: string): Work => {
    const jobs = DJobs.make(name, { value: Schema.Int })
    // Its backoffs take hours. Without them, it is in each crash, as a job is that runs for long.
    const hurry = Effect.flatMap(jobs.list("delayed"), (all) =>
      Effect.forEach(all, ({ id }) => jobs.change(id, { delay: 0 }))
    )
    const worker: Work["worker"] = (handler) =>
      Effect.raceFirst(jobs.worker(handler), Effect.repeat(hurry, Schedule.spaced("2 seconds")))
    return { put: jobs.add(1), worker, countDead: lengthOf(jobs.list("dead")) }
  },
  item: (name: string): Work => {
    const items = DQueue.make(name, { value: Schema.Int, redeliverAfter: 0 })
    const worker: Work["worker"] = (handler) =>
      Effect.raceFirst(items.worker(handler), Effect.repeat(items.retryDelayed(), Schedule.spaced("2 seconds")))
    return { put: items.offer(1), worker, countDead: lengthOf(items.deadLetters()) }
  }
}

/** Restarts a process with both workers after each crash, until there have been `maxCrashes`, or none for long. */
const play = (poison: Work, sound: Work, soundMillis: number, maxCrashes: number) => {
  const site = new Site({ kind: "items", way: "process", side: "local" }, {})
  const history = Effect.gen(function* () {
    yield* site.run(Effect.all([news.publish(1), poison.put, sound.put]))
    let [crashes, isHandled] = [0, false]
    for (; crashes < maxCrashes; crashes++) {
      const crashed = Effect.callback<void>((resume) => {
        const kill = Effect.sync(() => [host.pause(), resume(Effect.void)])
        const handle = Effect.map(Effect.sleep(soundMillis), () => (isHandled = true))
        const workers = [poison.worker(() => Effect.andThen(Effect.delay(kill, 3_000), Effect.never))]
        const { host } = site.start(() => Effect.raceAllFirst([...workers, sound.worker(() => handle)]))
      })
      if (Option.isNone(yield* Effect.timeoutOption(crashed, "2 minutes"))) break
    }
    // A process that only reads ends the last session.
    yield* Effect.repeat(Effect.delay(site.run(sound.countDead), "5 seconds"), { times: 5 })
    return { crashes, isHandled, dead: yield* site.run(Effect.all([poison.countDead, sound.countDead])) }
  })
  return site.play(history)
}

it.for(["message", "message without `retry`"] as const)("a slower message gets past a poison %s", async (kind) => {
  const played = await play(kinds[kind]("poison"), message("sound"), 5_000, 11)
  expect(played).toMatchObject({ isHandled: true, dead: [kind === "message" ? 1 : 0, 0] })
})

it.for([
  ["message without `retry`", "message"],
  ["message without `retry`", "job"],
  ["message without `retry`", "item"],
  ["job", "job"],
  ["job", "item"],
  ["item", "job"]
] as const)("a poison %s does not kill a long %s that is in each of its crashes", async ([poison, sound]) => {
  const played = await play(kinds[poison]("poison"), kinds[sound]("sound"), 3_600_000, poison.length > 4 ? 22 : 12)
  expect(played.dead[1]).toBe(0)
  expect(played.crashes).toBeGreaterThanOrEqual(10)
})
