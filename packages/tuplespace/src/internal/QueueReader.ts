/**
 * Reads the tickets and the oldest matches of a template, from which a reservation tells its position
 * (`reservationCells.ts`). Its tuples are hidden meanwhile, and a slow read lets hundreds of others overtake them. So:
 *
 * - It asks the store directly. A transaction would first wait for the other takes of this process, which keep changing
 *   these ranges.
 * - Reservations that have committed together share one read. Each would otherwise read the tickets of all others.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import type { StoreShape } from "@weft/domain/Store"
import type { Version } from "@weft/domain/core/commits/Version"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { encodePart, stampBytes } from "@weft/domain/core/keys/KeyCodec"
import { keyOfPlainTemplate } from "../core/Template.ts"
import { isReadyValue } from "./MaskRegistry.ts"
import { entriesOf, type Queue, type Takers, ticketsOf } from "./reservationCells.ts"
import { maskPrefix, rangeOf, stampOf } from "./SpaceKeys.ts"
import type { FoundTicket } from "./TakerQueue.ts"
import { fromValue } from "./TakerTickets.ts"

/**
 * The maximum number of tickets that a read gets from each of three ranges: the tickets with the template's indexed
 * values, and the tickets of the masks that sort before and after its own mask.
 */
const maxTickets = 4_096
/** The minimum number of index entries that a read asks for. */
const minEntries = 32

interface RunningRead {
  /** The read covers the tickets up to this version. */
  readonly version: Version
  readonly fiber: Fiber.Fiber<Queue | undefined>
}

export class QueueReader {
  private readonly engine: StoreShape["engine"]
  /** By template, the newest read in flight. */
  private readonly running = new Map<string | undefined, RunningRead>()
  /** The number of tickets that the last read has found. */
  private tickets = 0

  constructor(store: StoreShape) {
    this.engine = store.engine
  }

  /**
   * Returns the queue with all tickets up to `version`, of which `count` are the caller's. Returns `undefined` if the
   * index is not ready, if there are too many tickets, or if the read fails. The transaction that follows then does
   * without, and knows whether to wait through an outage.
   */
  read(takers: Takers<any>, version: Version, count: number): Effect.Effect<Queue | undefined> {
    return Effect.suspend(() => {
      const name = keyOfPlainTemplate(takers.compiled)
      const last = this.running.get(name)
      const { fiber } = last !== undefined && last.version >= version ? last : this.start(name, takers, version, count)
      return Effect.map(Fiber.await(fiber), (exit) => (Exit.isSuccess(exit) ? exit.value : undefined))
    })
  }

  private start(name: string | undefined, takers: Takers<any>, atLeast: Version, count: number): RunningRead {
    const version = Math.max(atLeast, this.engine.lastVersion)
    const read = this.readUpTo(takers, stampBytes(version + 1, 0), Math.max(minEntries, 2 * this.tickets, 2 * count))
    // The cast is right, because the fiber runs `read`.
    const started = { version, fiber: this.engine.forkWith(this.engine.context, read) as RunningRead["fiber"] }
    this.running.set(name, started)
    started.fiber.addObserver(() => this.running.get(name) === started && this.running.delete(name))
    return started
  }

  /** Reads the tickets whose stamps are below `end`. That takes one round trip if there are at most `expected`. */
  private readUpTo(takers: Takers<any>, end: Key, expected: number): Effect.Effect<Queue | undefined> {
    const { cells, compiled, templates } = takers
    const own = ticketsOf(takers)
    const ofArity = cells.keys.tickets + encodePart(compiled.arity)
    const ofMask = cells.keys.tickets + maskPrefix(compiled.arity, compiled.mask)
    const ranges = [
      rangeOf(entriesOf(takers), expected),
      cells.keys.firstDelayed,
      { start: own, end: own + end, limit: maxTickets },
      { start: ofArity, end: ofMask, limit: maxTickets },
      { start: prefixEnd(ofMask), end: prefixEnd(ofArity), limit: maxTickets }
    ]
    return Effect.matchEffect(this.engine.backend.read({ keys: [cells.maskKey(compiled)], ranges }), {
      onFailure: () => Effect.undefined,
      onSuccess: ({ cells: [mask], ranges: [entries, delayed, ...pages] }) => {
        const isReady = compiled.mask === 0 || (mask !== undefined && isReadyValue(mask.value))
        if (!isReady || pages.some(({ length }) => length === maxTickets)) return Effect.undefined
        const name = keyOfPlainTemplate(compiled)
        const tickets: Array<Key> = []
        const rivals: Array<FoundTicket> = []
        for (const { cell, key } of pages.flat()) {
          const stamp = stampOf(key)
          const content = fromValue(cell.value)
          const template = templates.templateOf(content)
          if (template === undefined || stamp >= end) continue
          if (key.startsWith(own) && keyOfPlainTemplate(template) === name) tickets.push(stamp)
          else rivals.push({ key, stamp, content, template })
        }
        this.tickets = tickets.length
        if (entries!.length === expected && tickets.length > expected) return this.readUpTo(takers, end, tickets.length)
        const tuples = entries!.map(({ key }) => cells.keys.tuples + stampOf(key))
        return Effect.succeed({ tickets, rivals, tuples, isAnyDelayed: delayed!.length > 0 })
      }
    })
  }
}
