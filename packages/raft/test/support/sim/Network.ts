/**
 * Simulates the network between the nodes of a cluster. It loses, duplicates, reorders and delays messages. Each node
 * has a number, its place. Single directions between two places can be blocked, which gives every shape of partition.
 *
 * Messages are delivered as the objects that were sent, and a duplicated message is one object delivered twice. This
 * reveals whether the protocol core changes a message after sending it.
 */
import type { EventQueue } from "./EventQueue.ts"
import type { SeededRandom } from "./Random.ts"
import type { FaultKind, Tally } from "./Tally.ts"

/** Behaviour of the links. Times in microseconds, probabilities per message. */
export interface NetworkOptions {
  readonly delayMinMicros: number
  readonly delayMaxMicros: number
  readonly loss: number
  readonly doubling: number
  /** Probability that a later message overtakes this one. Otherwise a link keeps the order, like a TCP connection. */
  readonly reordering: number
  /** Probability that a message is delayed far beyond its term, and the maximum delay. */
  readonly stragglers: number
  readonly stragglerMaxMicros: number
}

/** Called for each message that arrives. */
export type Deliver<M> = (to: number, from: number, message: M) => void

export class Network<M> {
  private readonly events: EventQueue
  private readonly random: SeededRandom
  private readonly tally: Tally
  private readonly hostCount: number
  private readonly deliver: Deliver<M>
  /** Number of partitions that block the direction `from * places + to`. */
  private readonly blocks: Uint16Array
  /** Extra delay of a direction in microseconds. */
  private readonly slowness: Float64Array
  /** Time until which a direction holds back all messages (FoundationDB's clogging). */
  private readonly cloggedUntil: Float64Array
  private readonly lastArrival: Float64Array
  private options: NetworkOptions
  /** While true, no message is lost or duplicated. */
  isReliable = false

  constructor(
    events: EventQueue,
    random: SeededRandom,
    tally: Tally,
    hostCount: number,
    options: NetworkOptions,
    deliver: Deliver<M>
  ) {
    this.events = events
    this.random = random
    this.tally = tally
    this.hostCount = hostCount
    this.options = options
    this.deliver = deliver
    this.blocks = new Uint16Array(hostCount * hostCount)
    this.slowness = new Float64Array(hostCount * hostCount)
    this.cloggedUntil = new Float64Array(hostCount * hostCount)
    this.lastArrival = new Float64Array(hostCount * hostCount)
  }

  /** Sends a message. It may arrive once, twice or never. */
  send(from: number, to: number, message: M): void {
    const { options, random } = this
    if (!this.isReliable && random.chance(options.loss)) return this.count("messageLost")
    this.scheduleArrival(from, to, message)
    if (!this.isReliable && random.chance(options.doubling)) {
      this.count("messageDoubled")
      this.scheduleArrival(from, to, message)
    }
  }

  private scheduleArrival(from: number, to: number, message: M): void {
    const { events, options, random } = this
    const link = from * this.hostCount + to
    let arrival = events.now + random.between(options.delayMinMicros, options.delayMaxMicros)
    const slow = this.slowness[link] as number
    if (slow > 0) {
      arrival += random.below(slow)
      this.count("linkSlow")
    }
    if ((this.cloggedUntil[link] as number) > arrival) {
      arrival = this.cloggedUntil[link] as number
      this.count("linkClogged")
    }
    if (!this.isReliable && random.chance(options.stragglers)) {
      this.count("messageStraggled")
      return this.deliverAt(arrival + random.below(options.stragglerMaxMicros), from, to, message)
    }
    const last = this.lastArrival[link] as number
    if (arrival < last) {
      if (random.chance(options.reordering)) this.count("messageReordered")
      else arrival = last
    }
    if (arrival > last) this.lastArrival[link] = arrival
    this.deliverAt(arrival, from, to, message)
  }

  private deliverAt(arrival: number, from: number, to: number, message: M): void {
    this.events.at(arrival, () => {
      // A partition also drops messages in flight, because the connection breaks.
      if (this.isBlocked(from, to)) return this.count("messageBlocked")
      this.deliver(to, from, message)
    })
  }

  private count(kind: FaultKind): void {
    this.tally.add(kind)
  }

  /** Blocks one direction. Blocks are counted, so overlapping partitions heal one by one. */
  block(from: number, to: number): void {
    const link = from * this.hostCount + to
    this.blocks[link] = (this.blocks[link] as number) + 1
  }

  unblock(from: number, to: number): void {
    const link = from * this.hostCount + to
    if ((this.blocks[link] as number) > 0) this.blocks[link] = (this.blocks[link] as number) - 1
  }

  /** True if this direction is blocked. */
  isBlocked(from: number, to: number): boolean {
    return (this.blocks[from * this.hostCount + to] as number) > 0
  }

  /** Adds a random delay of up to `extraMicros` to a direction; 0 removes it. */
  slow(from: number, to: number, extraMicros: number): void {
    this.slowness[from * this.hostCount + to] = extraMicros
  }

  /** Holds back all messages of a direction until a given time. */
  clog(from: number, to: number, untilMicros: number): void {
    this.cloggedUntil[from * this.hostCount + to] = untilMicros
  }

  /** Ends all network faults. */
  heal(): void {
    this.blocks.fill(0)
    this.slowness.fill(0)
    this.cloggedUntil.fill(0)
    this.lastArrival.fill(0)
    const { delayMinMicros } = this.options
    this.options = {
      delayMinMicros,
      delayMaxMicros: Math.min(this.options.delayMaxMicros, delayMinMicros * 4),
      loss: 0,
      doubling: 0,
      reordering: 0,
      stragglers: 0,
      stragglerMaxMicros: 0
    }
  }
}
