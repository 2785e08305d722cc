/**
 * Wakes executions whose steps wait for data (`Tx.retry`).
 *
 * Only a process that has replayed an execution can run its step. So that process keeps a *probe*: a transaction that waits
 * as the step does, and wakes the execution when it ends. The store lists these executions under a *watcher*, which belongs
 * to the session of the process. If the session ends, any other process wakes them, and their next runs start new probes.
 * So nobody polls.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as DMap from "../../collections/map/DMap.ts"
import { existsKey } from "../../core/sessions/SessionCells.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import { releaseInBackground } from "../../transaction/run/eventually.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import { Store } from "../../transaction/Store.ts"
import * as Tx from "../../transaction/Tx.ts"
import { type Executions, type Ref, together } from "./Executions.ts"
import { forever } from "./outcomes.ts"

/** Waits until a step could go on, or `guard` fails. `guard` runs first in each attempt. */
export type Probe = (guard: Effect.Effect<unknown, unknown, Store>) => Effect.Effect<Exit.Exit<unknown, unknown>>

/** How many executions of a dead watcher are woken at a time. */
const pageSize = 200

/** A probe may die because its run has ended, although the step itself would wait. The two must not take turns at full speed. */
const afterDefect = "1 second"

export class DataWaits {
  readonly #executions: Executions
  /** The session of each watcher, or `null` if it has stopped. */
  readonly #watchers: DMap.DMap<string, string | null>
  readonly #waits: DMap.DMap<readonly [watcher: string, workflow: string, id: string], null>

  constructor(executions: Executions) {
    const { Null, NullOr, String, Tuple } = Schema
    this.#executions = executions
    this.#watchers = DMap.make(`${executions.name}/watchers`, { key: String, value: NullOr(String) })
    this.#waits = DMap.make(`${executions.name}/waits`, { key: Tuple([String, String, String]), value: Null })
  }

  /** Ends the probes of an execution, in whichever process they are. Returns whether it had any. */
  forget(watcher: string, ref: Ref) {
    return Effect.map(this.#waits.remove([watcher, ...ref]), Option.isSome)
  }

  #wake(watcher: string, ref: Ref) {
    return Tx.transact(
      Effect.flatMap(this.forget(watcher, ref), (had) => (had ? this.#executions.wake(ref) : Effect.void))
    )
  }

  /** Makes the watcher of one workflow in this process. When the scope closes, other processes take over its waits. */
  readonly watcher = Effect.gen({ self: this }, function* () {
    const scope: Scope.Scope = yield* Effect.scope
    const slot = (yield* Store).engine.uniqueNumber()
    let last: string | undefined
    yield* Effect.addFinalizer(() =>
      last === undefined
        ? Effect.void
        : releaseInBackground(
            Store,
            this.#watchers.modify(last, () => null)
          )
    )
    /** Runs a transaction that suspends an execution, and then its probes. `suspend` gets the name of the watcher. */
    return Effect.fnUntraced({ self: this }, function* <
      E
    >(this: DataWaits, ref: Ref, probes: Iterable<Probe>, suspend: (watcher: string) => Effect.Effect<void, E, Store | Tx.Transaction>) {
      const session = (yield* Sessions.current(Store)).id
      const watcher = (last = `${session}/${slot}`)
      const key = [watcher, ...ref] as const
      const guard = Effect.flatMap(this.#waits.has(key), (isListed) => (isListed ? Effect.void : Effect.fail("woken")))
      const ready = Effect.tap(Effect.raceAllFirst(Array.from(probes, (probe) => probe(guard))), (exit) =>
        Exit.hasDies(exit) ? Effect.sleep(afterDefect) : Effect.void
      )
      const list = Effect.all([this.#watchers.getOrSet(watcher, () => session), this.#waits.set(key, null)])
      const wake = this.#wake(watcher, ref)
      // A commit that has failed may have taken effect. The execution would then wait without a probe.
      yield* Effect.onExit(Tx.transact(Effect.andThen(list, suspend(watcher))), (exit) =>
        Exit.isSuccess(exit)
          ? Effect.asVoid(Effect.forkIn(Effect.andThen(ready, forever(wake)), scope))
          : releaseInBackground(Store, wake, exit)
      )
    })
  })

  /** Waits until a watcher has stopped or died, and wakes its executions. */
  readonly takeOver = Effect.gen({ self: this }, function* () {
    const findDead = Effect.flatMap(this.#watchers.entries(), (all) =>
      Operation.make(Store, "workflow.watchers", (tx) => {
        tx.prefetch(
          all.flatMap(([, session]) => (session === null ? [] : [existsKey(session)])),
          []
        )
        return all.find(([, session]) => session === null || tx.get(existsKey(session)) === undefined)?.[0]
      })
    )
    const watcher = yield* Tx.transact(Effect.flatMap(findDead, (dead) => (dead ? Effect.succeed(dead) : Tx.retry)))
    const page = yield* Tx.transact(
      Effect.tap(this.#waits.keys({ prefix: [watcher], limit: pageSize }), (keys) =>
        keys.length === 0 ? this.#watchers.remove(watcher) : Effect.void
      )
    )
    yield* Effect.forEach(page, ([, workflow, id]) => this.#wake(watcher, [workflow, id]), together)
  })
}

export type Watcher = Effect.Success<DataWaits["watcher"]>
