/** Runs the bulk actions of the dashboard apart from their requests, so that a reload or a lost connection stops none. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import { type Moment, SeenAt } from "@weft/domain/internal"
import { StoreError } from "@weft/domain/StoreError"
import type { BulkProgress } from "../protocol/operators/AdminResponses.ts"
import type { Read } from "./Viewer.ts"

interface Request {
  readonly bulkId?: string | undefined
  readonly seenAt?: Moment | undefined
}

export interface BulkRuns {
  /** `action` may report how much it has changed so far. A request that is sent again gets the first one's result. */
  readonly run: (request: Request, action: (report: (changed: number) => void) => Read<number>) => Read<number>
  readonly progressOf: (bulkId: string) => BulkProgress | null
}

interface Run {
  readonly fiber: Fiber.Fiber<number, StoreError>
  readonly reported: { changed?: number }
}

/** How many runs are remembered. One that is forgotten still finishes. */
const maxRuns = 100

const progressOf = ({ fiber, reported }: Run): BulkProgress => {
  const exit = fiber.pollUnsafe()
  if (exit === undefined) return { ...reported, state: "running" }
  if (exit._tag === "Success") return { state: "finished", changed: exit.value }
  const error = Cause.squash(exit.cause)
  return { ...reported, state: "stopped", problem: StoreError.is(error) ? error.reason.message : String(error) }
}

/** The runs end with the scope. */
export const makeBulkRuns: Effect.Effect<BulkRuns, never, Scope.Scope> = Effect.map(Effect.scope, (scope) => {
  const runs = new Map<string, Run>()
  return {
    run: Effect.fnUntraced(function* ({ bulkId, seenAt }, action) {
      const known = bulkId === undefined ? undefined : runs.get(bulkId)
      if (known !== undefined) return yield* Fiber.join(known.fiber)
      const reported: Run["reported"] = {}
      const work = action((changed) => void (reported.changed = changed))
      const fiber = yield* Effect.forkIn(Effect.provideService(work, SeenAt, seenAt), scope)
      if (bulkId !== undefined) runs.set(bulkId, { fiber, reported })
      if (runs.size > maxRuns) runs.delete(runs.keys().next().value!)
      return yield* Fiber.join(fiber)
    }),
    progressOf: (bulkId) => {
      const run = runs.get(bulkId)
      return run === undefined ? null : progressOf(run)
    }
  }
})
