/** Runs the code of a story (`Code.ts`) as a workflow, on the working tree or on a release. Uses only public names. */
import { Effect, Layer, Schedule, Schema } from "effect"
import * as ClusterSchema from "effect/cluster/ClusterSchema"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import type * as DSet from "../../../../src/data/collections/DSet.ts"
import type { Store } from "../../../../src/stm/store/Store.ts"
import type * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import type * as FarStore from "../../../support/FarStore.ts"
import type { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import { type Block, type Code, is, type Node } from "./Code.ts"

/** Takes the modules of one version of Weft. `committed` gets an id and a unique number from each transaction. */
export const weftOf = (sets: typeof DSet, stores: typeof FarStore, workflows: typeof WeftWorkflow) => ({
  /** Whether the journal says in which step or cleanup some work has begun. */
  recordsPlaces: true,
  FarStore: stores,
  WeftWorkflow: workflows,
  engine: workflows.layer({ grace: 100, keep: Infinity }),
  committed: sets.make("committed", { value: Schema.Tuple([Schema.Int, Schema.Int]) })
})
export type Weft = ReturnType<typeof weftOf>

/** What the code can see of its own progress. */
export interface Observer {
  runs(): void
  enters(node: Node): void
  /** The code of a step begins, or that of a child's step. Returns a value that no other call returns. */
  begins(node: Node, attempt: number): number
  returns(node: Node, value: unknown): void
  wins(race: Node, branch: number): void
  throws(): void
  /** The function has come to its last line. */
  ends(): void
}

type Part<A = unknown> = Effect.Effect<A, unknown, any>

const any = { success: Schema.Any, error: Schema.Any }
const key = "a"

const makeWorkflow = (name: string) => Workflow.make(name, { ...any, payload: {}, idempotencyKey: () => key })
const workflows = new Map<string, ReturnType<typeof makeWorkflow>>()
const workflowOf = (name: string) => workflows.getOrInsertComputed(name, makeWorkflow)
export const Order = workflowOf("Order")

const beforeOf = (nodes: Block) => {
  const groups = Object.groupBy(nodes, ({ kind }) => (kind === "transaction" ? "step" : kind))
  const nameOf = (node: Node) => (is(node, "child") ? `${node.name}/${key}` : node.name!)
  return Object.fromEntries(Object.entries(groups).map(([kind, all]) => [kind, all.map(nameOf)]))
}

class Interpreter {
  private readonly weft: Weft
  private readonly observer: Observer

  constructor(weft: Weft, observer: Observer) {
    this.weft = weft
    this.observer = observer
  }

  /** `coin` decides which optional nodes are left out. */
  block(nodes: Block, coin = 0): Part<void> {
    const taken = nodes.filter(({ id, optional }) => !optional || (Math.imul(id + coin, 0x9e3779b1) & 0x10000) === 0)
    return Effect.forEach(taken, (node) => this.patched(node, coin), { discard: true })
  }

  private patched(node: Node, coin: number): Part {
    if (node.before === undefined) return this.observed(node, coin)
    const old = node.was === undefined ? Effect.void : this.observed({ ...node, name: node.was }, coin)
    return Effect.flatMap(this.weft.WeftWorkflow.patched(node.name!, { before: beforeOf(node.before) }), (isNew) =>
      isNew ? this.observed(node, coin) : old
    )
  }

  private observed(node: Node, coin: number): Part {
    return Effect.suspend(() => {
      this.observer.enters(node)
      return Effect.map(this.construct(node, coin), (value) => this.observer.returns(node, value))
    })
  }

  private step(node: Node): Part {
    const { blocks, failures = 0, id, millis = 0, name, varies } = node
    const execute = Effect.gen({ self: this }, function* () {
      const attempt = yield* Activity.CurrentAttempt
      const unique = this.observer.begins(node, attempt)
      if (millis > 0) yield* Effect.sleep(millis)
      yield* this.block(blocks[0] ?? [], unique)
      if (is(node, "transaction")) yield* Effect.orDie(this.weft.committed.add([id, unique]))
      return attempt > failures ? unique : yield* Effect.fail("declined")
    })
    let activity = Activity.make({ name: name!, ...any, execute })
    if (is(node, "transaction")) activity = activity.annotate(ClusterSchema.WithTransaction, true)
    // The releases lack the annotation.
    const { Nondeterministic } = this.weft.WeftWorkflow as Partial<typeof WeftWorkflow>
    if (varies && Nondeterministic) activity = activity.annotate(Nondeterministic, true)
    if (failures === 0) return activity
    return Effect.catch(Activity.retry(activity, { times: 2, schedule: Schedule.spaced(600) }), Effect.succeed)
  }

  private construct(node: Node, coin: number): Part {
    const { blocks, kind, millis, name = "", names = [], start } = node
    const [first, second] = blocks.map((block) => this.block(block, coin)) as [Part, Part]
    const branch = (part: Part, index: number) => Effect.map(part, () => this.observer.wins(node, index))
    const failing = (part: Part) => Effect.andThen(part, Effect.fail("planned"))
    const caught = (part: Part) => Effect.catch(part, () => Effect.void)
    const cleanup = () => Effect.asVoid(Effect.orDie(second))
    switch (kind) {
      case "step":
      case "transaction":
        return this.step(node)
      case "sleep":
        return DurableClock.sleep({ name, duration: millis!, inMemoryThreshold: node.isStored && 0 })
      case "signal":
        return DurableDeferred.await(DurableDeferred.make(name))
      case "child":
        if (start === undefined) return workflowOf(name).execute({})
        return Effect.asVoid(workflowOf(name).execute({}, { discard: true, detached: start === "detached" }))
      case "race":
        return DurableDeferred.raceAll({
          name,
          success: Schema.Void,
          error: Schema.Any,
          effects: [branch(first, 0), branch(second, 1)]
        })
      case "raceFirst":
        return Effect.raceFirst(branch(first, 0), branch(second, 1))
      case "all":
        return Effect.all([first, second], { concurrency: 2, discard: true })
      case "abort":
        return caught(Effect.all([failing(branch(first, 0)), second], { concurrency: 2 }))
      case "ensuring":
        return caught(Effect.ensuring(node.failures ? failing(first) : first, cleanup()))
      case "onError":
        return caught(Effect.onError(node.failures ? failing(first) : first, cleanup))
      case "catch":
        return Effect.catch(failing(first), () => second)
      case "undo":
        return Workflow.withCompensation(first, cleanup)
      case "added":
      case "removed":
        return this.weft.WeftWorkflow[kind](...names)
      case "bug":
        return Effect.sync(() => {
          this.observer.throws()
          throw new TypeError("A planned bug")
        })
    }
  }
}

/** Returns the workflows of a process. It also runs the `children` that other versions of the code have started. */
export const layerOf = (weft: Weft, { body, fails }: Code, children: Block, observer: Observer) => {
  const order = Effect.gen(function* () {
    observer.runs()
    yield* new Interpreter(weft, observer).block(body)
    observer.ends()
    return fails ? yield* Effect.fail("planned") : "done"
  })
  const childOf = (node: Node) => {
    const work = Activity.make({ name: "work", ...any, execute: Effect.sync(() => observer.begins(node, 1)) })
    const pause = node.millis ? DurableClock.sleep({ name: "pause", duration: node.millis }) : Effect.void
    return workflowOf(node.name!).toLayer(() => Effect.tap(work, pause))
  }
  const all = Layer.mergeAll(
    Order.toLayer(() => order),
    ...children.map(childOf)
  )
  // The cast is right, because the parts use only the store and the services of a workflow.
  return all as Layer.Layer<never, never, Store | WorkflowEngine>
}
