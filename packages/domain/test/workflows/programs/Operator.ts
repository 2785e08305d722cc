/** Starts a program, sends its signals and data, and resumes or interrupts what has failed, until all its executions have ended. */
import { Effect, Layer } from "effect"
import * as PersistedQueue from "effect/persistence/PersistedQueue"
import { DurableDeferred } from "effect/workflow"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as inspect from "../../../src/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/workflows/WeftWorkflow.ts"
import { maxFlawMillis } from "./generate.ts"
import { data, payloadOf, signalOf, type Start, workflowOf } from "./interpret.ts"
import type { Writer } from "./Ledger.ts"
import { is, isChild, nameOf, type Node, ownNodes, type Scenario } from "./Program.ts"

export const engine = (options?: WeftWorkflow.Options) =>
  Layer.merge(WeftWorkflow.layer(options), Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore()))

const [undoing, halting] = inspect.among(["workflow/journal", "workflow/runs/Undoing", "workflow/runs/Halting"])

type Address = Pick<Start, "key" | "halts">

const idOf = ({ halts, key }: Address) => workflowOf(halts).executionId({ key, json: "" })

const childrenOf = (key: string, program: Node): ReadonlyArray<Address> =>
  ownNodes(program)
    .filter(isChild)
    .flatMap(({ halts = false, id, parts }) => [
      { key: `${key}/${id}`, halts },
      ...childrenOf(`${key}/${id}`, parts[0]!)
    ])

/** After so many resumes, the operator gives an execution up and interrupts it. */
const maxResumes = 2

export class Operator {
  readonly #ledger: Writer
  readonly #root: Start
  /** How often each life that has been seen has halted. */
  readonly #halts = new Map<string, number>()
  readonly #ended = new Set<string>()

  constructor(ledger: Writer, scenario: Scenario, life: string) {
    const { halts = false, program, seed } = scenario
    this.#ledger = ledger
    this.#root = { key: `${seed}`, life, program, halts, since: ledger.now() }
  }

  start() {
    const root = this.#root
    return Effect.andThen(workflowOf(root.halts).execute(payloadOf(root), { discard: true }), this.#serve(root))
  }

  interrupt(start: Start = this.#root) {
    return Effect.gen({ self: this }, function* () {
      this.#ledger.note({ what: "interrupting", life: start.life })
      yield* workflowOf(start.halts).interrupt(yield* idOf(start))
      this.#ledger.note({ what: "interrupted", life: start.life })
    })
  }

  resume(start: Start = this.#root) {
    return Effect.flatMap(idOf(start), (id) => {
      this.#ledger.note({ what: "resuming", life: start.life })
      return workflowOf(start.halts).resume(id)
    })
  }

  /** Returns the executions of the program that exist. Parents come first, so none has ended with a child that is missing. */
  executions() {
    return Effect.gen({ self: this }, function* () {
      const found = []
      for (const address of [this.#root, ...childrenOf(this.#root.key, this.#root.program)]) {
        const shown = yield* inspect.show(address.halts ? halting! : undoing!, yield* idOf(address))
        if (shown?.payload)
          found.push({ ...shown, start: JSON.parse((shown.payload as { json: string }).json) as Start })
      }
      return found
    })
  }

  /** Looks after each execution once. Returns whether all have ended. */
  tend() {
    return Effect.gen({ self: this }, function* () {
      const found = yield* this.executions()
      for (const it of found) {
        const { life, since } = it.start
        if (!this.#halts.has(life)) yield* this.#serve(it.start)
        if ("outcome" in it) {
          if (!this.#ended.has(life)) this.#ledger.note({ what: "ended", life, value: it.outcome })
          this.#ended.add(life)
        } else if (it.state === "failed" && this.#ledger.now() > since + maxFlawMillis / 2) {
          const halts = this.#halts.get(life)!
          this.#halts.set(life, halts + 1)
          this.#ledger.note({ what: "halted", life, value: `${it.failure}` })
          yield* halts === maxResumes ? this.interrupt(it.start) : this.resume(it.start)
        }
      }
      return found.every(({ state }) => state === "ended")
    })
  }

  /** Notes the executions that have not ended. */
  giveUp() {
    return Effect.map(this.executions(), (found) => {
      for (const it of found) {
        if ("outcome" in it) continue
        const value = `${it.state} ${it.failure ?? JSON.stringify(it.waitsFor)}`
        this.#ledger.note({ what: it.state === "stalled" ? "stalled" : "hangs", life: it.start.life, value })
      }
    })
  }

  /** Sends each signal and each piece of data once, at its time. */
  #serve(start: Start) {
    const { halts, life, program } = start
    this.#halts.set(life, 0)
    const send = Effect.fnUntraced({ self: this }, function* (node: Node) {
      if (node.comes === "never") return
      yield* Effect.sleep(node.comes ?? 0)
      const token = DurableDeferred.tokenFromExecutionId(signalOf(node), {
        workflow: workflowOf(halts),
        executionId: yield* idOf(start)
      })
      if (is(node, "data")) yield* data.add([life, node.id])
      else yield* DurableDeferred.succeed(signalOf(node), { token, value: nameOf(node) })
      this.#ledger.note({ what: "sent", life, node: node.id })
    })
    const awaited = ownNodes(program).filter((node) => is(node, "signal", "asking", "data"))
    return Effect.forEach(awaited, (node) => Effect.forkScoped(send(node)))
  }
}
