/** What all parts of a history share: its time, its random numbers, its log, and the counts of what has happened. */
import type * as Context from "effect/Context"
import type { Prng } from "@weft/domain/testing/Prng"
import type { Sim } from "@weft/domain/testing/Sim"
import { Host } from "./Host.ts"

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
  private readonly context: Context.Context<never>

  constructor(sim: Sim, prng: Prng, context: Context.Context<never>) {
    this.sim = sim
    this.prng = prng
    this.context = context
  }

  addHost(name: string): Host {
    const host = new Host(this.sim, this.context, name, this.prng.uint32())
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
