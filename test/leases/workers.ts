/** Rows like those of `table.ts`, for `worker`. They call it directly, and observe its handlers, its result and its log. */
import { Cause, Effect, Schema, SchemaTransformation, Tracer } from "effect"
import { expect } from "vitest"
import { Migrations } from "@weft/domain"
import type { Step } from "../outages/table.ts"
import type { Handler } from "./kinds.ts"
import { outcomeOf, paid, type Site, values } from "./Site.ts"
import { deadLetters, needsStore, note, type Row } from "./rows.ts"

const startWorker = (site: Site, handler: Handler, options?: object) =>
  site.start(({ work }) => site.kind.worker(work, handler, options))

/** The log, without the name of the collection that begins each line. */
const linesOf = (site: Site) => site.logs.map((line) => line.replace(/^(Queue|Space|Job queue) "work": /, ""))

const stopped = "a worker stopped with an error, and takes no more work. Start it again."

const cutOff = expect.stringMatching(/^\w+ \S+ had not ended when a stop's `grace` of \d+ ms was over/)

/** Matches the line for the first failure of a piece of work. Jobs have attempts, and the others have deliveries. */
const failedWith = (error: string) =>
  expect.stringMatching(new RegExp(`^(attempt 1 of job|delivery 1 of (item|tuple)) \\S+ failed\\. ${error}`))

/** Runs a worker, and returns how many handlers have run at a time. */
const peakWith = Effect.fnUntraced(function* (site: Site, options?: object) {
  yield* site.put("a", "b", "c", "d")
  let [running, peak] = [0, 0]
  const handler = () => {
    peak = Math.max(peak, ++running)
    return Effect.map(Effect.sleep(200), () => void running--)
  }
  yield* Effect.delay(startWorker(site, handler, options).stop, "2 seconds")
  return peak
})

export const workers: Record<string, Row> = {
  "a worker logs each failure with its stack, and continues at once": {
    *play(site) {
      yield* site.put("poison", "new", "a", "b")
      const sent: Array<string> = []
      const send: Handler = ({ value }) => {
        if (value === "new") throw new TypeError("a bug")
        return value === "poison"
          ? Effect.fail(new Cause.IllegalArgumentError("no such address"))
          : note(sent, value, Effect.void)
      }
      startWorker(site, send)
      yield* Effect.sleep(500)
      return {
        sent,
        log: linesOf(site),
        haveStacks: site.causes.map((cause) => /workers\.ts:\d+/.test(cause)),
        namesWorker: /at handler of (job queue|queue|space) "work" \(.*kinds\.ts:\d+/.test(site.causes[0]!)
      }
    },
    expected: {
      sent: ["a", "b"],
      log: [failedWith("IllegalArgumentError: no such address$"), failedWith("TypeError: a bug$")],
      haveStacks: [true, true],
      namesWorker: true
    }
  },

  "a worker logs a handler that interrupts itself, which has failed": {
    options: { maxDeliveries: 1 },
    *play(site) {
      yield* site.put("a")
      const worker = startWorker(site, () => Effect.interrupt)
      return { worker: yield* worker.outcome(500), first: linesOf(site)[0], dead: (yield* deadLetters(site)).length }
    },
    expected: { worker: "waits", first: failedWith("Error: the handler was interrupted"), dead: 1 }
  },

  "a worker logs that work is dead, under the name that its failures have": {
    options: { maxDeliveries: 1 },
    *play(site) {
      yield* site.put("a")
      yield* startWorker(site, () => Effect.fail("503")).outcome(500)
      const [failed, dead] = linesOf(site)
      const label = / of (\S+ \S+) failed/.exec(failed!)![1]!
      return { dead: dead?.replace(label, "it") }
    },
    expected: { dead: expect.stringMatching(/^it is (dead after attempt|a dead letter after delivery) 1\. .*503/) }
  },

  "a worker runs one handler at a time, or as many as its concurrency": {
    *play(site) {
      return { peaks: [yield* peakWith(site), yield* peakWith(site, { concurrency: 3 })], next: yield* site.next() }
    },
    expected: { peaks: [1, 3], next: "waits" }
  },

  "a worker that stops takes no more, and gives its handlers 10 seconds": {
    *play(site) {
      yield* site.put("a", "b", "c")
      const finished: Array<string> = []
      const handler: Handler = ({ value }) =>
        Effect.andThen(Effect.sleep(value === "a" ? 9_000 : 60_000), note(finished, value, Effect.void))
      yield* Effect.delay(startWorker(site, handler, { concurrency: 2 }).stop, 200)
      const seconds = Math.floor(site.seconds)
      return { finished, seconds, next: [yield* site.next(), yield* site.next()], log: linesOf(site) }
    },
    expected: { finished: ["a"], seconds: 10, next: ["b 1", "c 1"], log: [cutOff] }
  },

  "a worker that can't stop names the work that it waits for": {
    *play(site) {
      yield* site.put("a")
      const worker = startWorker(site, () => Effect.uninterruptible(Effect.sleep("16 seconds")), { grace: 0 })
      yield* Effect.delay(worker.stop, 200)
      return { log: linesOf(site) }
    },
    expected: {
      log: [
        cutOff,
        expect.stringMatching(/waited 15 s for the handlers of (item|tuple|job) \S+\. They were interrupted/)
      ]
    }
  },

  "a worker refuses invalid options, and logs that": {
    *play(site) {
      const invalid = [{ concurrency: 0 }, { concurrency: 1.5 }, { grace: "soon" }, { concurency: 2 }]
      const errors: Array<unknown> = []
      for (const options of invalid) errors.push(yield* startWorker(site, () => Effect.void, options).outcome())
      return { errors, log: linesOf(site) }
    },
    expected: { errors: Array(4).fill("InvalidInput"), log: Array(4).fill(stopped) }
  },

  "a worker with another Schema fails, and logs that": {
    *play(site) {
      yield* site.put("a")
      const other = site.kind.make({
        value: Schema.Int.pipe(Schema.decodeTo(Schema.String, SchemaTransformation.numberFromString.flip()))
      })
      const worker = site.start(({ work }) => site.kind.worker(work, () => Effect.void), other)
      return { worker: yield* worker.outcome(), log: linesOf(site), next: yield* site.next() }
    },
    expected: { worker: "SchemaMismatch", log: [stopped], next: "a 1" },
    differences: [
      needsStore,
      {
        where: { side: "remote" },
        because: "only the server opens the collection. A client skips what it can't read, as rows of `table.ts` show",
        gives: "does not apply"
      }
    ]
  },

  "a batch worker that stops requeues an incomplete batch at once, and logs nothing": {
    *play(site) {
      yield* site.put("a", "b")
      const { stop } = site.start(({ work }) => work.batchWorker(() => Effect.never, { size: 3, wait: "1 minute" }))
      yield* Effect.delay(Effect.timeout(stop, "1 second"), "1 second")
      return { next: [yield* site.next(), yield* site.next()], log: site.logs }
    },
    expected: { next: ["a 1", "b 1"], log: [] },
    differences: (["items", "tuples"] as const).map((kind) => ({
      where: { kind },
      because: "it has no `batchWorker`",
      gives: "does not apply"
    }))
  },

  "a permanent error of a take stops a worker, within the grace of its handlers": {
    *play(site) {
      yield* site.put("a")
      const worker = startWorker(site, () => Effect.never, { concurrency: 2, grace: "2 seconds" })
      yield* Effect.delay(site.run(Migrations.drop(site.work)), 500)
      // A take of a queue that waits notices the drop only when it has an item.
      yield* site.run(site.kind.put(site.kind.make({ value: values }), "b"))
      return { worker: yield* worker.outcome(), last: linesOf(site).at(-1) }
    },
    expected: { worker: "SchemaMismatch Dropped", last: stopped },
    differences: [needsStore]
  },

  "a worker that has lost a lease interrupts the handler, warns, and continues": {
    *play(site) {
      yield* site.put("a")
      const ends: Array<string> = []
      const handler: Handler = ({ value }) =>
        Effect.onExit(value === "a" ? Effect.never : Effect.void, (exit) =>
          Effect.sync(() => ends.push(`${value} ${outcomeOf(exit) ?? "done"}`))
        )
      const { host } = startWorker(site, handler)
      yield* Effect.sleep("1 second")
      host.pause()
      const rival = yield* site.next()
      yield* site.put("b")
      host.wake()
      yield* Effect.sleep("3 seconds")
      return { rival, ends, warnings: site.logs.filter((line) => /lost its lease.*delivered again/.test(line)).length }
    },
    expected: { rival: "a 2", ends: ["a interrupted", "b done"], warnings: 1 },
    differences: [needsStore]
  },

  "a worker's acknowledgement outlasts a store that stalls for longer than a lease": {
    *play(site) {
      yield* site.put("a", "b")
      const runs: Array<string> = []
      startWorker(site, ({ value }) => note(runs, value, value === "a" ? site.stall(40) : Effect.void))
      yield* Effect.sleep("62 seconds")
      return { runs, next: yield* site.next() }
    },
    expected: { runs: ["a", "b"], next: "waits" },
    differences: [
      needsStore,
      {
        where: { side: "remote" },
        because:
          "a client's worker stores no outcome of its acknowledgements, so it retries them only within its lease",
        gives: { runs: ["a", "b", "a"] }
      }
    ]
  },

  "a worker's handler can acknowledge in its own transaction": {
    *play(site) {
      yield* site.put("a", "b")
      site.start(({ payAndFinish, work }) => site.kind.worker(work, payAndFinish))
      yield* Effect.sleep(500)
      return { paid: yield* site.run(paid.get), next: yield* site.next(), log: site.logs }
    },
    expected: { paid: 2, next: "waits", log: [] },
    differences: [needsStore]
  },

  "`done` counts although the handler fails later, and fails once the handler has ended": {
    *play(site) {
      yield* site.put("a", "b")
      const runs: Array<string> = []
      let late: Step
      const lateDone = Effect.flatMap(Effect.sleep("3 seconds"), () => late)
      const handler: Handler = ({ done, value }) => {
        late = done
        return note(runs, value, value === "a" ? Effect.andThen(done, Effect.fail("503")) : Effect.void)
      }
      const worker = site.start(({ work }) => Effect.raceFirst(site.kind.worker(work, handler), lateDone))
      return { late: yield* worker.outcome(), runs, log: linesOf(site) }
    },
    expected: { late: "InvalidInput", runs: ["a", "b"], log: [failedWith("503$")] },
    differences: [
      {
        where: { kind: "jobs" },
        because: "`complete` has an error of its own for a run that is over, and `done` fails only with a StoreError",
        gives: { late: "LeaseLost" }
      }
    ]
  },

  "each handler of a worker begins a trace": {
    *play(site) {
      yield* site.put("a")
      const spans: Array<unknown> = []
      const tracer = Tracer.make({ span: (options) => new Tracer.NativeSpan(options) })
      const handler = () =>
        Effect.map(Effect.currentSpan, ({ kind, name, parent }) => void spans.push([name, kind, parent._tag]))
      site.start(({ work }) => site.kind.worker(work, handler).pipe(Effect.withSpan("main"), Effect.withTracer(tracer)))
      yield* Effect.sleep(500)
      return { spans }
    },
    expected: { spans: [["process work", "consumer", "None"]] }
  }
}
