/** The clocks and the speed of the store under which one history is played. */
import { Prng } from "../../../../testing/Prng.ts"
import type { Skew } from "./processes.ts"

export const leaseMillis = 600

const maxSkewMillis = 7_200_000

/**
 * - `right`: all clocks are right, and the store has none.
 * - `store`: the store's clock is right. Those of the processes are wrong, and jump.
 * - `jumping`: the same, but the store's clock jumps, too.
 * - `own`: the store has no clock. Those of the processes are wrong, and jump.
 *
 * `WEFT_CLOCKS` chooses one kind for all histories.
 */
const kinds = ["right", "right", "store", "store", "jumping", "own"] as const

export class Conditions {
  readonly clocks: (typeof kinds)[number]
  /** A slow store has a round trip of a quarter of the lease. */
  readonly oneWayMillis: number
  readonly storeClock: Skew | undefined
  /** Apart from that of the history, so that a new feature of jobs does not change which seeds have which clocks. */
  private readonly random: Prng
  private readonly processes: Array<Skew> = []
  /** The skews that the time of the jobs has had, or still has in some process. */
  private readonly skews = new Set<number>()

  constructor(seed: number) {
    const random = (this.random = new Prng(seed + 0x5eed_0000))
    const drawn = random.pick(kinds)
    this.clocks = kinds.find((kind) => kind === process.env["WEFT_CLOCKS"]) ?? drawn
    this.oneWayMillis = random.chance(0.05) ? leaseMillis / 8 : 1
    this.storeClock = this.clocks === "store" || this.clocks === "jumping" ? { aheadMillis: 0 } : undefined
  }

  /** Whether the time of the jobs is the true time. If not, a delay or a deadline may end at any moment. */
  get hasTrueTime(): boolean {
    return this.clocks === "right" || this.clocks === "store"
  }

  /** The time from a commit to what follows from it in another process, with a few conflicts. */
  get slackMillis(): number {
    return 40 * this.oneWayMillis
  }

  /** How much the estimates of the store's time in two processes may differ. */
  get errorMillis(): number {
    return this.storeClock === undefined ? 0 : 2
  }

  /** Returns how many jobs may start within the period of a rate limit of `max`. Each further clock allows one burst. */
  maxStarts(max: number): number {
    return this.hasTrueTime ? max : max * this.skews.size
  }

  /** Takes the clock of a new process. Returns what has happened. */
  add(clock: Skew): string {
    this.skews.add((this.storeClock ?? clock).aheadMillis)
    return `the clock of process ${this.processes.push(clock) - 1} is ${clock.aheadMillis} ms ahead`
  }

  /** Returns how far the clock of a process is ahead. Some are right. */
  drawSkew(): number {
    const random = this.random
    if (this.clocks === "right" || random.chance(0.3)) return 0
    return random.pick([-1, 1]) * random.pick([10_000, 120_000, maxSkewMillis])
  }

  /** Sometimes lets the clock of a process or of the store jump. Returns what has happened. */
  jump(): string | undefined {
    const random = this.random
    if (this.clocks === "right" || !random.chance(0.25)) return undefined
    const isStore = this.clocks === "jumping" && random.chance(0.7)
    const index = random.below(this.processes.length)
    const clock = isStore ? this.storeClock! : this.processes[index]!
    clock.aheadMillis = clock.aheadMillis === 0 ? this.drawSkew() : 0
    this.skews.add((this.storeClock ?? clock).aheadMillis)
    return `the clock of ${isStore ? "the store" : `process ${index}`} is ${clock.aheadMillis} ms ahead`
  }
}
