/**
 * Makes the calls of a queue see the jobs that SQL has committed, although no worker has relayed them yet.
 *
 * The inbox has a *row* for each such job. A call *probes* for rows: it asks the store directly, bypassing all caches,
 * whether there is one. The probe travels together with the call's first reads, so an empty inbox costs no further
 * round trip.
 *
 * If a row waits, the transaction ends its attempt, relays the inbox in separate commits, and starts over. After that
 * its calls don't probe again, because SQL may add rows all the time. There is one exception. If a call has returned
 * jobs to the body of a transaction, the transaction probes once more when that body has ended (`observe`).
 */
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"
import { isDenial, unavailable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import * as InboxCells from "../../../core/InboxCells.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import type { CatchesUp, Subject } from "../operations/JobQueue.ts"
import type { Inbox } from "./Inbox.ts"
import { transactionOf } from "../../../stm/operations/waits.ts"
import { afterBody } from "../../../stm/operations/afterBody.ts"
import { allowsOtherCommits, InboxProbe, relayAndRestart } from "./InboxProbe.ts"
import { hasInbox } from "../operations/inboxRows.ts"

/**
 * SQL may add rows faster than a transaction can catch up. So `observe` starts at most this many further relays in a
 * row.
 */
const maxFurtherRelays = 3

/**
 * The stream of changes does not report a row that SQL adds, and there may be no worker to relay it. So a transaction
 * that waits for a change probes again after this time, in milliseconds.
 */
const waitingProbeMillis = 5000

/** What a transaction knows of the inbox of one queue. */
interface InboxState {
  readonly probe: InboxProbe
  /**
   * - `unknown`: rows may wait, so the next call probes.
   * - `relayed`: the transaction has relayed the inbox, and does not probe before its body again.
   * - `forbidden`: the transaction can't relay, for example because this process may not write to the queue.
   */
  state: "unknown" | "relayed" | "forbidden"
  /** How many relays in a row the probes after the body have caused. `maxFurtherRelays` limits this. */
  furtherRelays: number
  /** The last attempt for which `probeAgain` has run. `probeAgain` prepares a new probe only once for each attempt. */
  checkedIn?: TxView
}

/**
 * The relays of the inbox in one engine, which are numbered as they begin. Concurrent relays would only conflict. So
 * one runs at a time, and callers that wait together share the next one.
 */
interface Relays {
  readonly mutex: Semaphore.Semaphore
  begun: number
  /** The number of the last relay that has succeeded. */
  succeeded: number
}

export class CatchUp implements CatchesUp {
  readonly inbox: Inbox
  isEnabled = true
  private readonly known = new WeakMap<object, Map<string, InboxState>>()
  private readonly relays = new WeakMap<object, Relays>()

  constructor(inbox: Inbox) {
    this.inbox = inbox
  }

  /**
   * Runs `read`. If a row waits in the inbox, the attempt ends instead, and starts over after a relay. If `subject` has
   * the id of a job, only a row with that id counts.
   */
  before<A>(tx: TxView, read: () => A, subject?: Subject): A {
    if (!this.isEnabled || !hasInbox(tx)) return read()
    const { id, queue = this.inbox.name } = subject ?? {}
    const known = this.stateIn(tx, queue)
    if (known.state !== "unknown") return read()
    const waiting = InboxCells.rangeOf(queue, "waiting")
    known.probe.begin(tx, waiting)
    const result = read()
    if (!known.probe.hasRow(tx, waiting)) return result
    if (id !== undefined && !known.probe.hasRow(tx, InboxCells.idRange(queue, id))) return result
    return relayAndRestart(tx, this.relay(tx, queue, known))
  }

  /**
   * Like `before`, for a call that returns jobs to the body of a transaction. It also makes the transaction probe again
   * when its body has ended, and wake up after `waitingProbeMillis` if it waits for a change.
   */
  observe<A>(tx: TxView, read: () => A, subject?: Subject): A {
    const result = this.before(tx, read, subject)
    if (this.isEnabled && hasInbox(tx) && afterBody(tx, (root) => this.probeAgain(root, subject)))
      tx.wakeAt(tx.nowMillis() + waitingProbeMillis)
    return result
  }

  /**
   * Probes once more after the body. The body may have read a commit of `PostgresTx` that came after the first probe.
   * The transaction must then also see the jobs that the SQL of that commit has added.
   */
  private probeAgain(root: TxView, subject: Subject | undefined): void {
    const known = this.stateIn(root, subject?.queue ?? this.inbox.name)
    if (known.checkedIn !== root && known.state !== "forbidden") {
      known.checkedIn = root
      known.probe.discardStale(root)
      known.furtherRelays = known.state === "relayed" ? known.furtherRelays + 1 : 0
      if (known.furtherRelays <= maxFurtherRelays) known.state = "unknown"
      else known.furtherRelays = 0
    }
    this.before(root, () => {}, subject)
  }

  /** Relays the rows that wait now, in an operation that reads nothing else. */
  get now(): Effect.Effect<void, StoreError, any> {
    return Operation.make(this.inbox.store, "inbox.probe", (tx) => this.before(tx, () => {}))
  }

  /** Whether rows may still wait after `before`, because this transaction can't relay. */
  isForbidden(tx: TxView): boolean {
    return this.known.get(transactionOf(tx))?.get(this.inbox.name)?.state === "forbidden"
  }

  private stateIn(tx: TxView, queue: string): InboxState {
    const transaction = transactionOf(tx)
    const byQueue = this.known.get(transaction) ?? new Map<string, InboxState>()
    const known = byQueue.get(queue) ?? {
      probe: new InboxProbe(),
      furtherRelays: 0,
      state: allowsOtherCommits(tx) ? "unknown" : "forbidden"
    }
    this.known.set(transaction, byQueue.set(queue, known))
    return known
  }

  /** Relays the inbox of `queue`, and notes in `known` whether that was possible. */
  private relay({ store }: TxView, queue: string, known: InboxState): Effect.Effect<void, StoreError, any> {
    const relay = queue === this.inbox.name ? this.nextRelay(store) : this.inbox.untyped(queue).catchUp()
    const end = (state: InboxState["state"]) => Effect.sync(() => void (known.state = state))
    return Effect.matchEffect(relay, {
      onSuccess: () => end("relayed"),
      onFailure: (error) => {
        if (isDenial(error) || error.reason._tag === "SchemaMismatch") return end("forbidden")
        // If a commit of the relay fails with `CommitUnknown`, the caller would think that its own commit may have
        // taken effect. So that error becomes `Unavailable`.
        const message = `The store did not respond while the inbox of ${JSON.stringify(queue)} was relayed. This call changed nothing. Try again`
        return Effect.fail(error.mayHaveTakenEffect ? unavailable(message, { cause: error }) : error)
      }
    })
  }

  /**
   * Waits until a relay has succeeded that began after this call. A relay that is running already may miss the newest
   * rows.
   */
  private nextRelay(engine: object): Effect.Effect<void, StoreError, any> {
    const relays = this.relays.get(engine) ?? { mutex: Semaphore.makeUnsafe(1), begun: 0, succeeded: 0 }
    this.relays.set(engine, relays)
    const needed = relays.begun + 1
    return relays.mutex.withPermit(
      Effect.suspend(() => {
        if (relays.succeeded >= needed) return Effect.void
        const number = ++relays.begun
        return Effect.map(this.inbox.catchUp(), () => void (relays.succeeded = number))
      })
    )
  }
}
