/**
 * Counts the jobs that end in a queue, in all processes. The store has no such counter, because it would cost every
 * job. So this follows the queue's events, but only while people look: that costs the server a little for each job.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as RcMap from "effect/RcMap"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { storeMillis } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { Throughput } from "../protocol/AdminAnswers.ts"
import { administrator, ofKind, open } from "./Viewer.ts"

const stepMillis = 2_000

/** Steps that are kept: 15 minutes. A queue is followed for as long after the last look. */
const maxSteps = 450

type Step = { completed: number; failed: number } | "unknown"

/** The steps of one queue. */
class Steps {
  /** By their number since the start. Nothing has ended in those that are missing. */
  readonly #steps = new Map<number, Step>()
  readonly #startMillis: number

  constructor(startMillis: number) {
    this.#startMillis = startMillis
  }

  #firstAt(nowMillis: number): number {
    return Math.max(0, Math.floor((nowMillis - this.#startMillis) / stepMillis) - maxSteps)
  }

  note(nowMillis: number, what: "completed" | "failed" | "unknown"): void {
    const number = Math.floor((nowMillis - this.#startMillis) / stepMillis)
    if (!this.#steps.has(number)) {
      for (const old of this.#steps.keys()) if (old < this.#firstAt(nowMillis)) this.#steps.delete(old)
      this.#steps.set(number, { completed: 0, failed: 0 })
    }
    const step = this.#steps.get(number)!
    if (what === "unknown") this.#steps.set(number, what)
    else if (step !== "unknown") step[what]++
  }

  until(nowMillis: number): Omit<Throughput, "queue"> {
    const first = this.#firstAt(nowMillis)
    const length = Math.max(0, Math.floor((nowMillis - this.#startMillis) / stepMillis) - first)
    const column = (what: "completed" | "failed") =>
      Array.from({ length }, (_, i) => {
        const step = this.#steps.get(first + i)
        return step === "unknown" ? null : (step?.[what] ?? 0)
      })
    const startMillis = this.#startMillis + first * stepMillis
    return { startMillis, stepMillis, completed: column("completed"), failed: column("failed") }
  }
}

const counted = { Completed: "completed", Failed: "failed", Gap: "unknown" } as const

const follow = Effect.fnUntraced(function* (name: string) {
  const { handle } = yield* Effect.flatMap(open(administrator, name, "read"), ofKind("DJobs"))
  const clock = yield* Clock.Clock
  const { capabilities } = yield* Store
  const now = () => storeMillis(capabilities, clock)
  const steps = new Steps(now())
  // By the time of arrival, because the clocks of the workers may differ.
  const note = (what: Parameters<Steps["note"]>[1]) => steps.note(now(), what)
  yield* Stream.runForEachArray(handle.events(), (events) =>
    Effect.sync(() => {
      for (const { _tag } of events)
        if (_tag === "Completed" || _tag === "Failed" || _tag === "Gap") note(counted[_tag])
    })
  ).pipe(
    Effect.catchCause(() => Effect.sync(() => note("unknown"))),
    Effect.repeat(Schedule.spaced(stepMillis / 2)),
    Effect.forkScoped({ startImmediately: true })
  )
  return () => steps.until(now())
})

/** Makes a function that returns the throughput of a queue. The caller checks the rights. */
export const makeThroughput = Effect.map(
  RcMap.make({ lookup: follow, idleTimeToLive: maxSteps * stepMillis }),
  (queues) => (queue: string) =>
    Effect.map(Effect.scoped(RcMap.get(queues, queue)), (untilNow): Throughput => ({ queue, ...untilNow() })).pipe(
      Effect.tapError(() => RcMap.invalidate(queues, queue))
    )
)
