/**
 * Simulates the human operator of a random workflow program (`Program.ts`). It starts the program, sends its signals
 * and data, and resumes or interrupts what has failed, until all its executions have ended.
 */
import { Effect, Layer } from "effect"
import * as PersistedQueue from "effect/persistence/PersistedQueue"
import { DurableDeferred } from "effect/workflow"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as inspect from "../../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import type { Report } from "./bank.ts"
import { maxFlawMillis } from "./generate.ts"
import { data, payloadOf, signalOf, type Start, workflowOf } from "./interpret.ts"
import type { Writer } from "./Ledger.ts"
import { failsAlways, is, isChild, nameOf, type Node, ownNodes, type Scenario } from "./Program.ts"

export const engine = (options?: WeftWorkflow.Options) =>
  Layer.merge(
    WeftWorkflow.layer(options),
    Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore({ grace: options?.grace }))
  )

const [undoing, halting] = inspect.among(["workflow/journal", "workflow/runs/Undoing", "workflow/runs/Halting"])

type Address = Pick<Start, "key" | "halts">

const idOf = ({ halts, key }: Address) => workflowOf(halts).executionId({ key, amount: 0, stamp: 0, json: {} })

const childrenOf = (key: string, program: Node): ReadonlyArray<Address> =>
  ownNodes(program)
    .filter(isChild)
    .flatMap(({ halts = false, id, parts }) => [
      { key: `${key}/${id}`, halts },
      ...childrenOf(`${key}/${id}`, parts[0]!)
    ])

const foundOf = ({ halts }: Address) => (halts ? halting! : undoing!)

const hasHopelessCompensation = (program: Node) =>
  ownNodes(program).some((node) => is(node, "compensate") && failsAlways(node.parts[1]!))

/** After this many resumes, the operator gives up and interrupts the execution. */
const maxResumes = 2

export class Operator {
  private readonly ledger: Writer
  private root: Start
  private readonly skipsBackoffs: boolean
  /** How often each life has halted. */
  private readonly halts = new Map<string, number>()
  private readonly served = new Set<string>()
  private readonly ended = new Set<string>()

  constructor(ledger: Writer, scenario: Scenario, life: string) {
    const { groupLimit, halts = false, program, seed, skipsBackoffs = false } = scenario
    this.skipsBackoffs = skipsBackoffs
    this.ledger = ledger
    this.root = { key: `${seed}`, life, place: life, amount: 1, program, halts, groupLimit, since: ledger.now() }
  }

  execute() {
    return workflowOf(this.root.halts).execute(payloadOf(this.root), { discard: true })
  }

  start() {
    return Effect.andThen(this.execute(), this.serve(this.root))
  }

  /** Removes the outermost execution. Its next start has this `life`, and needs its signals again. */
  remove(life: string, corrects = false) {
    return Effect.gen({ self: this }, function* () {
      yield* WeftWorkflow.remove(workflowOf(this.root.halts), yield* idOf(this.root))
      this.root = { ...this.root, life, amount: corrects ? 2 : 1 }
    })
  }

  interrupt(start: Start = this.root) {
    return Effect.gen({ self: this }, function* () {
      this.ledger.note({ what: "interrupting", life: start.life })
      yield* workflowOf(start.halts).interrupt(yield* idOf(start))
      this.ledger.note({ what: "interrupted", life: start.life })
    })
  }

  /** Ends the innermost execution by force, whatever it is doing. */
  force() {
    return Effect.gen({ self: this }, function* () {
      const it = (yield* this.executions()).findLast(({ state }) => state !== "ended")
      if (it === undefined) return
      this.ledger.note({ what: "forced", life: it.start.life })
      yield* this.abort(it.start, it.id)
    })
  }

  private abort(start: Start, id: string) {
    return Effect.gen({ self: this }, function* () {
      this.ledger.note({ what: "interrupting", life: start.life })
      yield* inspect.stop(foundOf(start), id, "abort")
      this.ledger.note({ what: "aborted", life: start.life })
      this.noteReport(start, (yield* inspect.show(foundOf(start), id))!)
    })
  }

  private noteReport(
    { life }: Start,
    { owed, timeline }: NonNullable<Effect.Success<ReturnType<typeof inspect.show>>>
  ) {
    const report: Report = { owed, steps: timeline.flatMap(({ kind, name }) => (kind === "step" ? name : [])) }
    this.ledger.note({ what: "shows", life, value: JSON.stringify(report) })
  }

  resume(start: Start = this.root, options?: Parameters<typeof WeftWorkflow.resume>[2]) {
    return Effect.flatMap(idOf(start), (id) => {
      this.ledger.note({ what: "resuming", life: start.life })
      // The state may have changed since the operator has looked, and a resume at a random time may be needless.
      const resume = WeftWorkflow.resume(workflowOf(start.halts), id, options)
      return Effect.catchReason(resume, "StoreError", "InvalidInput", () => Effect.void)
    })
  }

  /** Returns the executions of the program that exist. Parents come first, so none has ended with a child that is missing. */
  executions() {
    return Effect.gen({ self: this }, function* () {
      const found = []
      for (const address of [this.root, ...childrenOf(this.root.key, this.root.program)]) {
        const shown = yield* inspect.show(foundOf(address), yield* idOf(address))
        if (shown?.payload)
          found.push({ ...shown, start: JSON.parse((shown.payload as { json: string }).json) as Start })
      }
      return found
    })
  }

  /** Checks each execution once, and acts on its state. Returns whether all have ended. */
  tend() {
    return Effect.gen({ self: this }, function* () {
      const found = yield* this.executions()
      // A child that the failure is already stopping starts again after a resume. A second interrupt changes nothing.
      const stopping = found.filter(({ timeline }) => timeline.some(({ kind }) => kind === "interrupt"))
      const isStopping = ({ key }: Start) => stopping.some(({ start }) => `${key}/`.startsWith(`${start.key}/`))
      const unwanted = found.find(
        ({ start, state }) => start.program.isUnwanted && state === "suspended" && !isStopping(start)
      )
      if (unwanted && found[0]!.state === "failed") return yield* Effect.as(this.interrupt(unwanted.start), false)
      // The ends come first, so that the ledger shows which of them a resume has followed.
      for (const it of found.toSorted((a, b) => Number("outcome" in b) - Number("outcome" in a))) {
        const { amount, life, place, since } = it.start
        if (!this.served.has(`${place} ${amount}`)) yield* this.serve(it.start)
        if ("outcome" in it) {
          if (this.ended.has(`${life} ${it.endedMillis}`)) continue
          this.ledger.note({ what: "ended", life, value: it.outcome })
          this.noteReport(it.start, it)
          this.ended.add(`${life} ${it.endedMillis}`)
        } else if (it.state === "failed" && this.ledger.now() > since + maxFlawMillis / 2) {
          this.ledger.note({ what: "halted", life, value: `${it.failure}` })
          yield* this.repair(it.start, it.id, `${it.failure}`, it.steps)
        } else if (this.skipsBackoffs && "backoffs" in it) {
          this.ledger.note({ what: "skipsBackoff", life })
          yield* inspect.resume(foundOf(it.start), it.id, { skipBackoff: true, failureId: it.failureId })
        }
      }
      return found.every(({ state }) => state === "ended")
    })
  }

  /**
   * Follows the advice in a failure's message, and names the step that failed last. No finalizer undoes another step.
   */
  private repair(start: Start, id: string, failure: string, steps: ReadonlyArray<string> = []) {
    return Effect.gen({ self: this }, function* () {
      const { life } = start
      const refused = /weft workflow remove \w+ (\w+)/.exec(failure)?.[1]
      if (refused !== undefined && failure.includes(': "stamp" differs')) return yield* this.keepPayload(start, refused)
      if (refused !== undefined) return yield* Effect.andThen(this.removeChild(refused), this.resume(start))
      if (failure.includes("planned decline")) return yield* this.resume(start, { steps: ["card"] })
      const halts = this.halts.get(life) ?? 0
      this.halts.set(life, halts + 1)
      if (failure.includes("interrupt the execution by force")) return yield* this.abort(start, id)
      const isHopeless = failure.includes("A compensation is not done") && hasHopelessCompensation(start.program)
      if (isHopeless && halts > 0) return yield* this.abort(start, id)
      if (halts === maxResumes) return yield* this.interrupt(start)
      const name = /"none"|--step none/.test(failure)
        ? "none"
        : /name it.*planned </.test(failure)
          ? steps.at(-2)
          : undefined
      if (name !== undefined) this.ledger.note({ what: "names", life, value: name })
      yield* this.resume(start, { steps: steps.length === 0 ? undefined : [name ?? "none"] })
    })
  }

  private keepPayload(parent: Start, id: string) {
    return Effect.gen({ self: this }, function* () {
      const { life } = (yield* this.executions()).find((it) => it.id === id)!.start
      this.ledger.note({ what: "kept", life })
      yield* this.resume(parent, { keepPayload: true })
    })
  }

  private removeChild(id: string) {
    return Effect.gen({ self: this }, function* () {
      const { halts, life } = (yield* this.executions()).find((it) => it.id === id)!.start
      yield* WeftWorkflow.remove(workflowOf(halts), id)
      this.ledger.note({ what: "removed", life })
    })
  }

  /** Records the executions that have not ended. */
  giveUp() {
    return Effect.map(this.executions(), (found) => {
      for (const it of found) {
        if ("outcome" in it) continue
        const value = `${it.state} ${it.failure ?? JSON.stringify(it.waitsFor)}`
        this.ledger.note({ what: it.state === "stalled" ? "stalled" : "hangs", life: it.start.life, value })
      }
    })
  }

  /** Sends each signal and each piece of data once, at its time. A child gets them again only with another amount. */
  private serve(start: Start) {
    const { amount, halts, life, place, program } = start
    this.served.add(`${place} ${amount}`)
    const send = Effect.fnUntraced({ self: this }, function* (node: Node) {
      if (node.comes === "never") return
      yield* Effect.sleep(node.comes ?? 0)
      const token = DurableDeferred.tokenFromExecutionId(signalOf(node), {
        workflow: workflowOf(halts),
        executionId: yield* idOf(start)
      })
      if (is(node, "data")) yield* data.add([place, node.id])
      else yield* DurableDeferred.succeed(signalOf(node), { token, value: nameOf(node) })
      this.ledger.note({ what: "sent", life, node: node.id })
    })
    const awaited = ownNodes(program).filter((node) => is(node, "signal", "asking", "data"))
    return Effect.forEach(awaited, (node) => Effect.forkScoped(send(node)))
  }
}
