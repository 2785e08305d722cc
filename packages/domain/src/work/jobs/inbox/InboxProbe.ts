/**
 * Lets a transaction *probe* a range for a cell that appeared without a commit: a row that SQL has added to an inbox
 * (`core/InboxCells.ts`). `CatchUp.ts` uses it. No cache of the engine would know of such a cell, so a probe goes
 * directly to the store. A probe is in no read set. Later attempts of the transaction reuse its result, until
 * `CatchUp.ts` calls `discardStale` to probe again after the transaction's body.
 *
 * This file also has the hook into the engine that `CatchUp.ts` needs to restart a transaction after a *relay*, which
 * turns the inbox's rows into jobs.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import { closedError, isDenial } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Range, ReadReply } from "../../../core/commits/Commit.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { outsideLocks } from "../../../stm/run/eventually.ts"
import { engineIn } from "../../../stm/engine/Engine.ts"
import { asAttempt, type Attempt } from "../../../stm/kernel/Attempt.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isAsync } from "../../../stm/reads/AsyncSnapshot.ts"
import { outsideTransactions } from "../../../stm/context/outsideTransactions.ts"

interface Probe {
  readonly attempt: Attempt
  readonly ended: Latch.Latch
  exit?: Exit.Exit<ReadReply, StoreError>
}

/**
 * Whether a relay can commit while this transaction runs. It can't under `Store.runLocked` (`isExclusive`), which
 * blocks all other commits, or under `Tx.explain` (`standsIn`), which is a dry run.
 */
export const allowsOtherCommits = (tx: TxView): boolean =>
  asAttempt(tx).transaction.options.isExclusive === undefined && engineIn(tx).standsIn === undefined

/** Ends the attempt, runs `relay` in transactions of its own, and starts over. */
export const relayAndRestart = (tx: TxView, relay: Effect.Effect<void, StoreError, any>): never => {
  const beforeRestart = Effect.suspend(() => {
    // After conflicts, this transaction may have priority, or its turn in the queues of hot keys (`Contender.ts`).
    // The commits of the relay would wait for these, so it releases them.
    asAttempt(tx).transaction.contender?.releaseAll()
    return outsideLocks(outsideTransactions(relay))
  })
  return tx.restart("jobs that SQL had added were not relayed yet", beforeRestart)
}

/** The probes of the inbox in one transaction. */
export class InboxProbe {
  private readonly byStart = new Map<Key, Probe>()

  /** Begins a probe, which shares its round trip with the next read. */
  begin(tx: TxView, range: Range): void {
    if (this.byStart.has(range.start)) return
    const { root, transaction } = asAttempt(tx)
    const engine = engineIn(tx)
    const probe: Probe = { attempt: root, ended: Latch.makeUnsafe() }
    this.byStart.set(range.start, probe)
    const end = (exit: Exit.Exit<ReadReply, StoreError>) => {
      probe.exit = exit
      return probe.ended.open
    }
    const read = Effect.suspend(() => engine.backend.read({ keys: [], ranges: [{ ...range, limit: 1 }] }))
    // A transaction of several operations gathers its reads for one iteration of the event loop (`Fetcher.ts`). The
    // probe yields too, so that it is sent in the same batch.
    const sent = transaction.isOneOperation ? read : Effect.andThen(Effect.yieldNow, read)
    engine.fork(Effect.exit(Effect.onExit(sent, end)), /* startImmediately */ true)
    // The probe costs a round trip anyway, so the first reads bypass the cache and go with it. Validating cached
    // reads would cost a second round trip.
    if (isAsync(root) && root.snapshot.state === "empty") root.snapshot.distrustsCache = true
  }

  /** Discards the probes of earlier attempts, and those that are older than this attempt's read version. */
  discardStale(tx: TxView): void {
    const { root } = asAttempt(tx)
    for (const [start, { attempt, exit }] of this.byStart) {
      const isOlder = exit !== undefined && Exit.isSuccess(exit) && exit.value.version < root.version
      if (attempt !== root || isOlder) this.byStart.delete(start)
    }
  }

  /** Whether the probe has found a cell that the user may read. Like a read, it may make the operation run again. */
  hasRow(tx: TxView, range: Range): boolean {
    this.begin(tx, range)
    const { ended, exit } = this.byStart.get(range.start)!
    const { root, transaction } = asAttempt(tx)
    if (exit === undefined) {
      // Other transactions may queue for a hot key that this transaction holds. If each held the key during its probe,
      // the last one would wait for all their probes, one after the other. So the keys are released first.
      transaction.contender?.releaseKeys()
      return root.suspend(ended.await)
    }
    if (Exit.isFailure(exit)) {
      const error = Option.getOrElse(Exit.findErrorOption(exit), closedError)
      if (isDenial(error)) return false
      this.byStart.delete(range.start)
      throw error
    }
    // The probe is newer than the snapshot. A relay in between may have turned a row into a job, which neither the
    // probe nor the snapshot shows. So `doubt` marks the snapshot for validation against the store.
    if (root.version < exit.value.version) {
      // A pinned (`held`) snapshot stays old on purpose, so it would always fail validation. But it still has the rows
      // that were relayed since, so this looks for rows in the snapshot.
      if (root.snapshot.state === "held") return root.peek({ ...range, limit: 1 }).length > 0
      root.snapshot.doubt()
    }
    return exit.value.ranges[0]!.length > 0
  }
}
