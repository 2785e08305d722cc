/** What all parts of a history share: its time, its random numbers, its log, and the counts of what has happened. */
import type * as Context from "effect/Context"
import { Prng } from "@weft/domain/testing/Prng"
import type { Sim } from "@weft/domain/testing/Sim"
import { Host } from "./Host.ts"

/** Draws the `meanYieldBudget` of a history, without changing its other random numbers. */
export const drawYieldBudget = (seed: number): number | undefined => {
  const prng = new Prng(~seed)
  return prng.chance(0.4) ? prng.pick([4, 16, 64]) : undefined
}

export class World {
  readonly sim: Sim
  readonly prng: Prng
  readonly hosts: Array<Host> = []
  readonly log: Array<string> = []
  readonly counts = new Map<string, number>()
  /** The guarantees that were violated. */
  readonly violations: Array<string> = []
  /** While this is set, nothing is lost, delayed or duplicated. */
  isCalm = true
  /**
   * Effect lets a fiber yield after `MaxOpsBeforeYield` steps, and the application may have used up any number of them.
   * So a fiber can yield between any two steps, such as a check and its wait. If this is set, each run of a fiber has a
   * random budget, of about this many steps. A fixed budget would always end at the same few steps.
   */
  readonly meanYieldBudget: number | undefined
  private readonly context: Context.Context<never>

  constructor(sim: Sim, prng: Prng, context: Context.Context<never>, meanYieldBudget?: number) {
    this.sim = sim
    this.prng = prng
    this.context = context
    this.meanYieldBudget = meanYieldBudget
    if (meanYieldBudget !== undefined) this.note("fault: small yield budgets", `about ${meanYieldBudget} steps`)
  }

  addHost(name: string): Host {
    const host = new Host(this.sim, this.context, name, this.prng.uint32(), this.meanYieldBudget)
    this.hosts.push(host)
    return host
  }

  /** Counts an event. With `details`, logs it, too. */
  note(kind: string, details?: string): void {
    this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1)
    if (details !== undefined) this.trace(`${kind}: ${details}`)
  }

  trace(text: string): void {
    this.log.push(`${(this.sim.elapsedMillis / 1000).toFixed(3)} ${text}`)
  }

  violate(message: string): void {
    this.violations.push(message)
    this.trace(`VIOLATION ${message}`)
  }
}
