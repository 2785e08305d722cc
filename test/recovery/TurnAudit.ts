/**
 * Watches the calls that reach a store with turns, and records each call that violates the protocol of turns. A short
 * simulation may recover in spite of such a violation, which then starves a process or stalls a key only now and then.
 */
import { Effect } from "effect"
import type { Backend } from "@weft/domain/Backend"
import type { CommitRequest, TurnRequest } from "@weft/domain/core/commits/Commit"
import { maxTurnWaitMillis, turnLeaseMillis } from "@weft/domain/core/commits/Turns"
import type { Sim } from "@weft/domain/testing/Sim"

type Store = Backend["Service"]

interface Ticket extends TurnRequest {
  isHeld: boolean
  /** When the store ends the wait or the turn by itself. */
  expiresAt: number
}

/** The audit sees a grant a few simulated tasks after the store has made it. */
const lagMillis = 0.5

export class TurnAudit {
  readonly faults: Array<string> = []
  /** How many turns were asked for, and how many of them had to wait for several keys. */
  asked = 0
  waitsForSeveralKeys = 0
  /** The turns that no client has ended, so that the others had to wait for their leases. */
  expired = 0
  /** In the order of arrival. */
  private tickets: ReadonlyArray<Ticket> = []
  private readonly sim: Sim

  constructor(sim: Sim) {
    this.sim = sim
  }

  watch<S extends Store>(store: S): S {
    const read: Store["read"] = (request) =>
      Effect.suspend(() => {
        const ticket = request.turn && this.ask(request.turn)
        return Effect.tap(store.read(request), ({ hasTurn }) =>
          Effect.sync(
            () => ticket && (hasTurn === true ? this.grant(ticket) : this.end(ticket.client, ticket.turnNumber))
          )
        )
      })
    const commit: Store["commit"] = (requests) =>
      Effect.suspend(() => {
        const mustFail = requests.map((request) => this.writesIntoForeignTurn(request))
        for (const { id, turn, turnNumber } of requests) if (turn === "ends") this.end(id!.client, turnNumber)
        return Effect.tap(store.commit(requests), (replies) =>
          Effect.sync(() => {
            if (replies.some(({ _tag }, i) => _tag === "Committed" && mustFail[i])) this.note("a write ignores a turn")
          })
        )
      })
    return { ...store, read, commit }
  }

  private note(fault: string): void {
    this.faults.push(`${fault}, at ${Math.round(this.sim.elapsedMillis)} ms`)
  }

  private current(): ReadonlyArray<Ticket> {
    const isOver = ({ expiresAt }: Ticket) => expiresAt <= this.sim.elapsedMillis + lagMillis
    this.expired += this.tickets.filter((ticket) => ticket.isHeld && isOver(ticket)).length
    return (this.tickets = this.tickets.filter((ticket) => !isOver(ticket)))
  }

  private end(client: string, turnNumber = 0): void {
    this.tickets = this.current().filter(
      (ticket) => ticket.client !== client || (ticket.turnNumber ?? 0) !== turnNumber
    )
  }

  private ask(request: TurnRequest): Ticket | undefined {
    this.end(request.client, request.turnNumber)
    if (request.keys.length === 0) return undefined
    const ticket = { ...request, isHeld: false, expiresAt: this.sim.elapsedMillis + maxTurnWaitMillis }
    this.asked++
    this.tickets = [...this.tickets, ticket]
    if (ticket.keys.length > 1 && this.mustWait(ticket)) this.waitsForSeveralKeys++
    return ticket
  }

  private mustWait(ticket: Ticket): boolean {
    const tickets = this.current()
    const earlier = tickets.slice(0, Math.max(tickets.indexOf(ticket), 0))
    return earlier.some(({ keys }) => keys.some((key) => ticket.keys.includes(key)))
  }

  private grant(ticket: Ticket): void {
    if (this.mustWait(ticket)) this.note("a turn overtakes an earlier one")
    ticket.isHeld = true
    ticket.expiresAt = this.sim.elapsedMillis + turnLeaseMillis
  }

  private writesIntoForeignTurn({ id, turn, writes }: CommitRequest): boolean {
    if (turn === undefined) return false
    const taken = this.current().flatMap(({ client, isHeld, keys }) => (isHeld && client !== id?.client ? keys : []))
    return writes.some((write) => "key" in write && taken.includes(write.key))
  }
}
