/** The collections of one started process, and how it runs steps on them through Weft's public API. */
import { Effect, Predicate } from "effect"
import { DCounter, Lock, Tx, type View } from "@weft/domain"
import type { History, Results } from "../check/History.ts"
import { checksum } from "../kinds/arguments.ts"
import { type Declaration, fails, waits, type Work } from "../kinds/Kind.ts"
import { type KindName, kinds, operationName } from "../kinds/kinds.ts"
import { OnTornRead } from "../kinds/opacity.ts"
import { type Schemas, schemasOf, synchronous, toPlain } from "../kinds/schemas.ts"
import {
  filterOperations,
  kindsOf,
  mayWait,
  mayWrite,
  type Operation,
  type Plan,
  type Release,
  rowOf,
  type Step,
  type Steps
} from "../plan/Plan.ts"

type Collection = { readonly name: string }

/** The error of the step `fail`. */
export const plannedFailure = "failed"

export const tagOf = (error: unknown): string =>
  Predicate.hasProperty(error, "reason") && Predicate.isObject(error.reason)
    ? tagOf(error.reason)
    : String(Predicate.hasProperty(error, "_tag") ? error._tag : error)

/** These errors are results, which the model must predict. */
const isResult = (error: unknown) => ["InvalidInput", "KeyNotFound", "NotUnique"].includes(tagOf(error))

const unlessItFails = (work: Work) =>
  Effect.catchIf(
    work,
    (error) => error === plannedFailure,
    () => Effect.void
  )

/** Weft refuses a wait that nothing can end, as after a read of an empty range. So this reads a key that nobody writes. */
const retry = Effect.andThen(DCounter.make("unused").get, Tx.retry)

export const viewName = ({ args, on, row }: Operation): string => JSON.stringify([on, row, args])

export class Application {
  readonly name: string
  readonly lacks: Release
  readonly handles = new Map<KindName, unknown>()
  /** All that the kinds have declared, by name. */
  readonly collections: Record<string, Collection> = {}
  readonly locks: ReturnType<typeof Lock.make>
  readonly views = new Map<string, View.View<string, any>>()
  private readonly history: History
  private readonly schemas = new Map<KindName, Schemas>()

  /** A typed client passes its `remote` handles. */
  constructor(plan: Plan, history: History, name: string, lacks: Release, remote: Record<string, unknown>) {
    this.name = name
    this.lacks = lacks
    this.history = history
    const hasMigration = plan.processes.some((process) => process.lacks.includes("migration"))
    const migration = lacks.includes("migration") ? "before" : hasMigration ? "after" : "none"
    const use: Declaration["use"] = (collection) => {
      this.collections[collection.name] = collection
      return (remote[collection.name] as typeof collection | undefined) ?? collection
    }
    const hasIndexes = !lacks.includes("indexes")
    for (const name of kindsOf(plan)) {
      const { declare, needsSynchronousSchema } = kinds[name]
      const schemas = schemasOf(needsSynchronousSchema === true ? synchronous(plan.schemas) : plan.schemas, migration)
      this.schemas.set(name, schemas)
      this.handles.set(name, declare({ ...schemas, name, hasIndexes, use }))
    }
    this.locks = use(Lock.make("callLocks"))
  }

  /** Leaves out the operations that this release lacks. */
  supported(steps: Steps): Steps {
    return this.lacks.includes("indexes") ? filterOperations(steps, (each) => rowOf(each).needsIndex !== true) : steps
  }

  /** Calls an operation, and returns its result as the model's JSON. */
  invoke(operation: Operation): Work<string> {
    const { args, call } = rowOf(operation)
    const passed = args.map(({ pass }, i) => pass(operation.args[i], this.schemas.get(operation.on)!))
    return Effect.suspend(() => call(this.handles.get(operation.on), ...passed)).pipe(
      Effect.catchIf(isResult, (error) => {
        this.history.note(`${this.name}: ${error}`)
        return Effect.succeed(fails(tagOf(error)))
      }),
      Effect.map((result) => JSON.stringify(toPlain(result))),
      Effect.provideService(OnTornRead, (message) =>
        this.history.fail("torn read", `${this.name}, ${operation.row}: ${message}`)
      )
    )
  }

  /** Runs steps, and writes their results into `results`. */
  perform(steps: Steps, results: Results): Work {
    return Effect.forEach(steps, (step) => this.step(step, results), { discard: true })
  }

  /** Returns the results of steps that only read, as JSON. */
  query(steps: Steps): Work<string> {
    return Effect.suspend(() => {
      const results: Results = {}
      return Effect.map(this.perform(steps, results), () => JSON.stringify(results))
    })
  }

  private step(step: Step, results: Results): Work {
    const branch = (steps: Steps) => unlessItFails(Tx.orElse(this.perform(steps, results), () => Effect.void))
    this.history.situations.add(`step ${step.is}`)
    switch (step.is) {
      case "operation":
        return this.operation(step, results)
      case "sleep":
        return Effect.sleep(step.millis)
      case "fail":
        return Effect.fail(plannedFailure)
      case "retry":
        return Tx.retry
      case "nested":
        return unlessItFails(Tx.transact(this.perform(step.steps, results)))
      case "orElse":
        return Tx.orElse(this.perform(step.steps, results), () => this.perform(step.others, results))
      case "interrupted":
        return Effect.timeoutOption(Tx.transact(Effect.andThen(branch(step.steps), Effect.never)), step.millis)
      case "concurrent": {
        // Plain fibers share the attempt. They need no branches if none of them writes, fails or waits.
        const areReads =
          step.steps.every(({ is }) => is === "operation") && !mayWrite(step.steps) && !mayWait(step.steps)
        return Effect.forEach(step.steps, (each) => (areReads ? this.step(each, results) : branch([each])), {
          concurrency: "unbounded"
        })
      }
    }
  }

  private operation(operation: Operation, results: Results): Work {
    results[operation.id] = JSON.stringify(waits)
    const view = operation.isViewed === true ? this.views.get(viewName(operation)) : undefined
    return Effect.flatMap(view?.get ?? this.invoke(operation), (json) => {
      results[operation.id] = json
      this.history.situations.add(
        view === undefined ? `operation ${operationName(operation.row)}` : "a transaction reads a view"
      )
      return operation.isAwaited === true && checksum(json) % 2 !== 0 ? retry : Effect.void
    })
  }
}
