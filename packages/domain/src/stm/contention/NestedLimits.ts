/**
 * Applies the options `retry` and `timeout` of nested transactions.
 *
 * Only the outermost transaction has conflicts and waits, and each of these runs the nested bodies again. So the
 * outermost transaction also asks the Schedules of the nested calls, and waits no longer than their time limits.
 *
 * When a nested call reaches a limit, the error must come from that call, because it is in the call's type and the
 * caller may handle it there. So the outermost transaction begins another attempt, in which that call fails without
 * running its body.
 *
 * Each attempt makes its nested calls anew. Calls are matched across attempts by label and order: the nth call with a
 * label takes over the state of the nth such call in the previous attempt.
 */
import type * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { inMillis } from "../../backend/input/durations.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { typeId } from "../../core/typeId.ts"
import { asOwnSide } from "../interop/ownRaces.ts"
import type { AbortReason } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import { isWithoutResult } from "../kernel/bailouts.ts"
import type { Conflict, Policy } from "../kernel/TransactOptions.ts"
import { LastWait } from "./LastWait.ts"
import { type RetriesExhausted, TransactionTimeout } from "./TxError.ts"

type AnyEffect = Effect.Effect<any, any, any>

/** The state of a retry policy. */
export interface PolicyState {
  policyStep: ((now: number, input: Conflict) => Effect.Effect<[unknown, Duration.Duration], unknown>) | undefined
}

interface Options {
  readonly label?: string | undefined
  readonly retry?: Policy | undefined
  readonly timeout?: Duration.Input | undefined
}

/** One call of a nested transaction, over all attempts of the outermost one. */
export interface NestedCall extends PolicyState {
  readonly options: Options
  readonly timeoutMillis: number
  /** By the monotonic clock. Infinite without a `timeout`. */
  readonly deadlineMillis: number
  /** Whether the call has given its caller a result or an error in the current attempt. */
  hasReturned: boolean
  attempts: number
  /** Set when the call has reached a limit. */
  failure: RetriesExhausted | TransactionTimeout | undefined
}

export class NestedLimits implements Participant {
  static readonly is = typeId(this, "NestedLimits")
  private readonly transaction: RunningTransaction
  private readonly clock: Clock.Clock
  private readonly lastWait: LastWait
  private readonly calls = new Map<string, NestedCall>()
  /** The calls of the current attempt, by `callKeyOf`. */
  private readonly currentCalls = new Map<string, Array<NestedCall>>()

  constructor(transaction: RunningTransaction) {
    this.transaction = transaction
    this.clock = transaction.clock()
    this.lastWait = LastWait.of(transaction)
  }

  /** The calls of the current attempt that have not reached a limit. */
  get open(): ReadonlyArray<NestedCall> {
    return [...this.currentCalls.values()].flat().filter(({ failure }) => failure === undefined)
  }

  beforeBody(): undefined {
    this.currentCalls.clear()
  }

  /** Resets the retry policies of all calls. Each begins anew after the transaction has waited for a change. */
  resetPolicies(): void {
    for (const call of this.calls.values()) call.policyStep = undefined
  }

  /** Runs the body of a call under its time limit. Fails if the call has reached a limit. */
  run(body: AnyEffect, options: Options, asBranch: (body: AnyEffect) => AnyEffect): AnyEffect {
    return Effect.flatMap(inMillis("The timeout of a transaction", options.timeout ?? Infinity), (millis) => {
      const call = this.begin(options, millis)
      if (call.attempts > 0 && this.millisLeft(call) <= 0) this.timeOut(call)
      call.hasReturned = false
      if (call.failure !== undefined) return Effect.fail(call.failure)
      call.attempts++
      if (millis === Infinity) return asBranch(body)
      const limited = Effect.raceFirst(asOwnSide(body), Effect.flip(this.expiryOf(call)))
      return Effect.onExitPrimitive(asBranch(limited), (exit): undefined => {
        call.hasReturned = call.failure === undefined && !isWithoutResult(exit)
      })
    })
  }

  /**
   * Cuts a wait between two attempts short when one of the nested calls reaches its time limit.
   *
   * After `Tx.retry`, a call that has returned already is not what the transaction waits for. So its limit does not
   * apply to that wait, and its time begins anew in the next attempt.
   */
  aroundWait<E>(wait: Effect.Effect<void, E>, abortReason: AbortReason): Effect.Effect<void, E> {
    const isOver = (call: NestedCall) => abortReason._tag === "Wait" && call.hasReturned
    for (const [id, call] of this.calls) if (isOver(call)) this.calls.delete(id)
    const timed = this.open.filter((call) => call.deadlineMillis < Infinity && !isOver(call))
    if (timed.length === 0) return wait
    const first = timed.reduce((a, b) => (b.deadlineMillis < a.deadlineMillis ? b : a))
    return Effect.map(Effect.raceFirst(Effect.as(wait, undefined), this.expiryOf(first)), (failure) => {
      if (failure !== undefined) this.transaction.contender?.releaseAll()
    })
  }

  private begin(options: Options, millis: number): NestedCall {
    const kind = callKeyOf(options)
    const currentCalls = this.currentCalls.get(kind) ?? []
    const id = `${currentCalls.length} ${kind}`
    const deadlineMillis = monotonicMillis(this.clock) + millis
    const call = this.calls.get(id) ?? {
      options,
      timeoutMillis: millis,
      deadlineMillis,
      hasReturned: false,
      attempts: 0,
      policyStep: undefined,
      failure: undefined
    }
    currentCalls.push(call)
    this.currentCalls.set(kind, currentCalls)
    this.calls.set(id, call)
    return call
  }

  private millisLeft({ deadlineMillis }: NestedCall): number {
    return deadlineMillis - monotonicMillis(this.clock)
  }

  /** Waits until a call has no time left, and returns its error. */
  private expiryOf(call: NestedCall) {
    return Effect.suspend(() => Effect.map(Effect.sleep(this.millisLeft(call)), () => this.timeOut(call)))
  }

  private timeOut(call: NestedCall) {
    const { attempts, options, timeoutMillis } = call
    const wasWaiting = this.lastWait.isWaiting(timeoutMillis)
    return (call.failure ??= new TransactionTimeout({ label: options.label, attempts, wasWaiting }))
  }
}

/**
 * Returns what identifies a call across attempts, besides its number. That includes which options the call has.
 * Otherwise a call without `timeout` could inherit a `TransactionTimeout`, which is not in its type.
 */
const callKeyOf = ({ label, retry, timeout }: Options): string =>
  `${retry !== undefined} ${timeout !== undefined} ${label}`
