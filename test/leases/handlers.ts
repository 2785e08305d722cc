/**
 * Rows like those of `table.ts`, for what a handler gets, and for what an operator sees of its work. Each runs with
 * `process` and with `worker`.
 */
import { Effect, type Exit, Pool } from "effect"
import { expect } from "vitest"
import { Store } from "@weft/domain"
import { Collections } from "@weft/server"
import type { Step } from "../outages/table.ts"
import { type Handler, jobs } from "./kinds.ts"
import { deadLetters, type Difference, endSessions, needsStore, note, type Row } from "./rows.ts"
import { paid, type Site } from "./Site.ts"

interface Options {
  readonly concurrency?: number
  readonly grace?: number
}

/** Starts a process that handles work until it is stopped. */
export type Start = (site: Site, handler: Handler, options?: Options) => ReturnType<Site["start"]>

export const starts: Record<"process" | "worker", Start> = {
  process: (site, handler, { concurrency = 1, grace } = {}) =>
    site.start(({ work }) => {
      const slot = Effect.forever(Effect.ignoreCause(site.kind.ways.process!(work, handler, grace && { grace })))
      return Effect.replicateEffect(slot, concurrency, { concurrency })
    }),
  worker: (site, handler, options) => site.start(({ work }) => site.kind.worker(work, handler, options))
}

const ofCollection = '^(Queue|Space|Job queue) "work": '
const named = "(item|tuple|job) \\S+"
const warning = (text: string) => ["Warn", expect.stringMatching(new RegExp(ofCollection + text))]
const crashed = "a process ended, or sent no heartbeat for its lease, while it held"

const linesWith = (site: Site, text: string) =>
  site.logs.flatMap((line, i) => (line.includes(text) ? [[site.levels[i], line]] : []))

/** A process takes up to `concurrency` pieces of work, and dies. Another one notices that. */
const crash = Effect.fnUntraced(function* (site: Site, start: Start, concurrency: number) {
  const { host } = start(site, () => Effect.never, { concurrency })
  yield* Effect.sleep("5 seconds")
  host.pause()
  yield* site.run(endSessions)
})

const many = (count: number) => Array<string>(count).fill("a")

/** Adds 1 to `paid`, by the client if the process has no store. */
const pay: Step = Effect.flatMap(Effect.serviceOption(Store), (store): Step =>
  (store._tag === "Some" ? paid : Collections.remote({ paid }).paid).add(1)
)

const pauses = (start: Start): Record<string, Row> => ({
  "a handler that continues after a pause, before the timer of its lease, writes nothing": {
    *play(site) {
      yield* site.put("a")
      const { host } = start(site, () => Effect.delay(pay, 1_100))
      yield* Effect.sleep("1 second")
      // A client also notices that its machine has slept, although its timers then stand still.
      if (site.isRemote) host.suspend()
      else host.pause()
      const rival = yield* site.next()
      host.wake()
      yield* Effect.sleep("1 second")
      return { rival, paid: yield* site.run(paid.get) }
    },
    expected: { rival: "a 2", paid: 0 },
    differences: [needsStore]
  }
})

const scopes = (start: Start): Record<string, Row> => ({
  "a handler's Scope has closed before its work is acknowledged, or its failure is stored": {
    options: { maxDeliveries: 1 },
    *play(site) {
      yield* site.put("a", "poison")
      const events: Array<string> = []
      const release = (value: string, exit: Exit.Exit<unknown, unknown>) =>
        Effect.flatMap(Effect.delay(deadLetters(site), "1 second"), (dead) =>
          note(events, `${value} released after ${exit._tag}, ${dead.length} dead`, Effect.void)
        )
      start(site, ({ value }) =>
        Effect.andThen(
          Effect.addFinalizer((exit) => Effect.orDie(release(value, exit))),
          note(events, `${value} began`, value === "a" ? Effect.void : Effect.fail("503"))
        )
      )
      yield* Effect.sleep("3 seconds")
      return { events, dead: yield* deadLetters(site) }
    },
    expected: {
      events: ["a began", "a released after Success, 0 dead", "poison began", "poison released after Failure, 0 dead"],
      dead: ["503"]
    }
  },

  "a pool of three serves more than three handlers": {
    *play(site) {
      yield* site.put("a", "b", "c", "d", "e")
      const pool = yield* Pool.make({ acquire: Effect.void, size: 3 })
      const runs: Array<string> = []
      start(site, ({ value }) => Effect.andThen(Pool.get(pool), note(runs, value, Effect.void)))
      yield* Effect.sleep(500)
      return { runs }
    },
    expected: { runs: ["a", "b", "c", "d", "e"] }
  },

  "a finalizer that dies fails the work, unless that is done": {
    options: { maxDeliveries: 1 },
    *play(site) {
      yield* site.put("a", "b")
      start(site, ({ done, value }) =>
        Effect.andThen(
          Effect.addFinalizer(() => Effect.die(`closing ${value}`)),
          value === "a" ? done : Effect.void
        )
      )
      yield* Effect.sleep(500)
      return { dead: yield* deadLetters(site) }
    },
    expected: { dead: ["closing b"] }
  }
})

const logs = (start: Start): Record<string, Row> => ({
  "the log lines of a handler and of its finalizers name its collection, its work and its delivery": {
    *play(site) {
      yield* site.put("a")
      const handler: Handler = ({ number }) =>
        Effect.all([
          Effect.addFinalizer(() => Effect.log("own: closing")),
          Effect.log("own: working"),
          number === 1 ? Effect.fail("503") : Effect.void
        ])
      start(site, handler)
      yield* Effect.sleep("3 seconds")
      return { annotations: site.annotations.filter((_, i) => site.logs[i]!.startsWith("own")) }
    },
    expected: {
      annotations: [1, 1, 2, 2].map((delivery) => ({
        collection: "work",
        work: expect.stringMatching(/^(item|tuple) \d/),
        delivery
      }))
    },
    differences: [
      {
        where: { kind: "jobs" },
        because: "a job has an id and attempts",
        gives: { annotations: [1, 1, 2, 2].map((attempt) => ({ queue: "work", job: expect.any(String), attempt })) }
      }
    ]
  },

  "whoever recovers the work of a dead process logs one warning for all of it": {
    *play(site) {
      yield* site.put(...many(70))
      yield* crash(site, start, 70)
      return { log: linesWith(site, crashed) }
    },
    expected: {
      log: [
        warning(
          `${crashed} 70 (item|tuple)s\\. Starting again after a backoff of \\w+ to 2s: (${named}, ){9}${named} and 60 more\\. \`retryDelayed\``
        )
      ]
    },
    differences: [
      needsStore,
      {
        where: { kind: "jobs" },
        because: "a job has no backoff after its first crash",
        gives: { log: [warning(`${crashed} 70 jobs\\. Starting again without a backoff: .* and 60 more$`)] }
      }
    ]
  },

  "that warning has no annotation of the caller that has opened the session": {
    *play(site) {
      yield* site.put("a", "b")
      site.start(({ handle }) =>
        Effect.andThen(
          Effect.annotateLogs(
            handle(() => Effect.void),
            "caller",
            "first"
          ),
          handle(() => Effect.never)
        )
      )
      yield* Effect.andThen(Effect.delay(site.stall(20), 500), Effect.sleep("40 seconds"))
      return { annotations: site.annotations.filter((_, i) => site.logs[i]!.includes(crashed)) }
    },
    expected: { annotations: [expect.not.objectContaining({ caller: "first" })] },
    differences: [needsStore]
  },

  "that warning also names the work that is dead now": {
    options: { maxDeliveries: 1 },
    *play(site) {
      // A crash ends a job only by `maxAttempts`, and not by its retry schedule.
      if (site.kind === jobs) for (const value of "ab") yield* site.run(site.work.add(value, { maxAttempts: 1 }))
      else yield* site.put("a", "b")
      yield* crash(site, start, 2)
      return { log: linesWith(site, "dead") }
    },
    expected: { log: [warning(`${crashed} 2 \\w+s\\. Now (a dead letter|dead): ${named}, ${named}\\. \`retry`)] },
    differences: [needsStore]
  }
})

/** Stops a process whose handler of "a" ends in time, and whose others don't. Returns the log. */
const stopWithin = Effect.fnUntraced(function* (site: Site, start: Start) {
  const handler: Handler = ({ value }) => (value === "a" ? Effect.sleep(1_000) : Effect.never)
  yield* Effect.delay(start(site, handler, { concurrency: 3, grace: 2_000 }).stop, 500)
  return linesWith(site, "")
})

const cutOff = (list: string) => warning(`${list} had not ended when a stop's \`grace\` of 2000 ms was over`)

const hasNoGrace: Difference = {
  where: { kind: "jobs" },
  because: "its `process` has no grace",
  gives: "does not apply"
}

const stops = (start: Start): Record<string, Row> => ({
  "a stop logs the handlers that its grace has cut off": {
    *play(site) {
      yield* site.put("a", "b", "c")
      return { log: yield* stopWithin(site, start) }
    },
    expected: { log: start === starts.worker ? [cutOff(`${named}, ${named}`)] : [cutOff(named), cutOff(named)] },
    differences: start === starts.worker ? [] : [hasNoGrace]
  },

  "a stop logs nothing if all handlers end in time": {
    *play(site) {
      yield* site.put("a")
      return { log: yield* stopWithin(site, start) }
    },
    expected: { log: [] },
    differences: start === starts.worker ? [] : [hasNoGrace]
  }
})

/** Ends the backoffs with the column's handle, and returns their number. */
const retryDelayed = (site: Site): Step => site.start(({ work }) => work.retryDelayed()).outcome()

const hasRetryAll: Difference = {
  where: { kind: "jobs" },
  because: "it has `retryAll`, which also restarts its retry schedule, and has tests of its own",
  gives: "does not apply"
}

const backoffs = (start: Start): Record<string, Row> => ({
  "after a crash loop, `retryDelayed` starts all work at once, and keeps its count": {
    *play(site) {
      yield* site.put("a", "b", "c")
      for (let crashes = 0; crashes < 6; crashes++) {
        yield* retryDelayed(site)
        yield* crash(site, start, 3)
      }
      const runs: Array<string> = []
      start(site, ({ number, value }) => note(runs, `${value} ${number}`, Effect.void))
      yield* Effect.sleep(500)
      const before = runs.length
      const retried = yield* retryDelayed(site)
      yield* Effect.sleep(500)
      return { before, retried, runs: runs.sort(), again: yield* retryDelayed(site) }
    },
    expected: { before: 0, retried: 3, runs: ["a 7", "b 7", "c 7"], again: 0 },
    differences: [needsStore, hasRetryAll]
  },

  "`retryDelayed` also ends a backoff after interruptions": {
    *play(site) {
      yield* site.put("a")
      const hang = site.kind.ways.process!(site.work, () => Effect.never)
      for (let n = 0; n < 4; n++) yield* site.run(Effect.timeoutOption(hang, 100))
      const retried = yield* retryDelayed(site)
      const runs: Array<number> = []
      start(site, ({ number }) => note(runs, number, Effect.void))
      yield* Effect.sleep(200)
      return { retried, runs }
    },
    expected: { retried: 1, runs: [1] },
    differences: [hasRetryAll]
  },

  "`retryDelayed` retries each piece of work once, although it fails again during the call": {
    options: { redeliverAfter: 3_600_000 },
    *play(site) {
      yield* site.put(...many(600))
      const numbers: Array<number> = []
      start(site, ({ number }) => note(numbers, number, Effect.fail("503")), { concurrency: 20 })
      yield* Effect.sleep("2 seconds")
      const retried = yield* retryDelayed(site)
      yield* Effect.sleep("2 seconds")
      return { retried, runs: numbers.length, last: Math.max(...numbers) }
    },
    expected: { retried: 600, runs: 1_200, last: 2 },
    differences: [hasRetryAll]
  }
})

export const handlers = (start: Start): Record<string, Row> => ({
  ...pauses(start),
  ...scopes(start),
  ...logs(start),
  ...stops(start),
  ...backoffs(start)
})
