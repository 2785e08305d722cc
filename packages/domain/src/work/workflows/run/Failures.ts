/**
 * Tracks the failed steps and other work of a run, and decides which of them a resume repeats. Pure.
 *
 * A failure that the workflow has acted on must be preserved. Suppose that a deposit has failed, and the workflow has
 * then refunded the withdrawal. A resume must not try the deposit again. So a resume repeats failed work by itself only
 * if no other work has begun since. In any other case, the operator names the step.
 *
 * A *resume* is an operator's request to continue an execution that has failed. A `Repair` tells it which stored
 * failures to `forget`, so that their steps run again, and which other `choices` the operator has.
 */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import * as Predicate from "effect/Predicate"
import { choiceOf, isTimer, isWork, splitLabel, type Path, prefixes, type Repair } from "../stored/entries.ts"
import type { Coroutine, OuterStep } from "./Coroutine.ts"

export interface Failed {
  readonly coroutine: Coroutine
  /**
   * The journal entries that a resume must delete to repeat this work: the attempts that have failed since the last
   * success, the failures inside these attempts, and the backoffs between them.
   */
  readonly labels: Array<string>
  readonly errors: ReadonlyArray<unknown>
  /** Whether the workflow's body has waited for something else since this failure. */
  isFollowed: boolean
  /** Set once its own coroutine, or an ancestor, has waited for something else. */
  isHandled?: true
  /**
   * Set if only an operator may repeat this work: other work has begun since, or this is a step or a race, and it is
   * unclear which failure inside it was the cause.
   */
  needsOperator: boolean
}

/**
 * `contentsOf` looks at about `maxSearched` values inside an error. An operator is offered at most `maxChoices`
 * failures to repeat.
 */
const [maxSearched, maxChoices] = [1_000, 20]

const errorsOf = ({ reasons }: Cause.Cause<unknown>): Array<unknown> =>
  reasons.flatMap((it) => (it._tag === "Fail" ? [it.error] : it._tag === "Die" ? [it.defect] : []))

/** Returns the errors of a cause, with their fields and causes. */
const contentsOf = (cause: Cause.Cause<unknown>): Set<unknown> => {
  const found = new Set(errorsOf(cause))
  for (const each of found)
    if (Predicate.isObjectKeyword(each) && found.size < maxSearched)
      for (const part of [...Object.values(each), Reflect.get(each, "cause") ?? each]) found.add(part)
  return found
}

/**
 * Whether the code of `step` may be reacting to a failure. `undefined` stands for the workflow's function. Code can
 * react to its own failures. If a step was interrupted, its finalizers may also react to a failure in the code around
 * that step.
 */
const mayReactTo = (failed: Failed, step: OuterStep | undefined): boolean =>
  failed.coroutine.step === step || (step?.interruption !== undefined && mayReactTo(failed, step.coroutine.step))

export class Failures {
  /** The failures, by the names that operators use for them. The latest comes last. */
  private readonly all = new Map<string, Failed>()
  private readonly receivedErrors = new Set<unknown>()
  /** Whether any work has failed so far, even if the function has handled that. */
  hasAny = false

  /** Notes an outcome that the code receives from the journal, and returns it. */
  received<E extends Exit.Exit<unknown, unknown>>(exit: E): E {
    if (Exit.isFailure(exit)) for (const error of errorsOf(exit.cause)) this.receivedErrors.add(error)
    return exit
  }

  /** Whether a defect is the error of a step, a child, an item or a signal, or wraps one. A replay would repeat it. */
  isOfOutcome(defect: unknown): boolean {
    return !contentsOf(Cause.die(defect)).isDisjointFrom(this.receivedErrors)
  }

  /** Records a failure. If it is of a step or a race, `inner` is the `Repair` for the failures inside. */
  add(label: string, coroutine: Coroutine, cause: Cause.Cause<unknown>, inner?: Repair): void {
    const [name, forget] = [choiceOf(label), inner?.forget ?? []]
    this.hasAny = true
    const earlier = this.all.get(name)
    const others = Object.entries(inner?.choices ?? {}).filter(([, labels]) => !forget.includes(labels[0]!))
    for (const [other, labels] of others)
      this.all.set(other, { coroutine, labels: [...labels, label], errors: [], isFollowed: true, needsOperator: true })
    const labels = [label, ...forget, ...(earlier?.needsOperator === false ? earlier.labels : [])]
    const needsOperator = forget.length === 0 && others.length > 0
    this.all.delete(name)
    this.all.set(name, { coroutine, labels, errors: errorsOf(cause), isFollowed: false, needsOperator })
  }

  /** Whether this entry is deleted together with a failure. */
  resets(label: string): boolean {
    return this.all.values().some(({ labels }) => labels.includes(label))
  }

  succeeded(label: string): void {
    if (this.all.size > 0) this.all.delete(choiceOf(label))
  }

  /**
   * Called when a coroutine asks for a step, a signal, a sleep or a child. Marks the earlier failures of the same code,
   * which is the function or one step, as followed by something else.
   */
  asked(label: string, coroutine: Coroutine, hasCompensation: boolean): void {
    if (this.all.size === 0) return
    const [, name] = splitLabel(label)
    // The backoff of `Activity.retry` and a further attempt of the same step are not a reaction to the failure.
    if (name.includes(prefixes.retry)) return
    for (const [choice, failed] of this.all) {
      if (!mayReactTo(failed, coroutine.step) || choice === choiceOf(label)) continue
      failed.isFollowed = true
      if (failed.coroutine.ancestry.includes(coroutine)) failed.isHandled = true
      failed.needsOperator ||= hasCompensation || (isWork(label) && !isTimer(name))
    }
  }

  /**
   * Returns the failures that a coroutine may know of: its own, those of its ancestors, and those of coroutines that
   * have ended.
   */
  before({ ancestry }: Coroutine): Array<Failed> {
    return [...this.all.values()].filter(
      ({ coroutine }) => coroutine.fiber.pollUnsafe() ?? ancestry.includes(coroutine)
    )
  }

  /** Returns the label of the failure with which a coroutine's latest wait has ended, or that of one of its forks. */
  latestOf(coroutine: Coroutine): string | undefined {
    return [...this.all.values()].findLast((it) => !it.isHandled && it.coroutine.ancestry.includes(coroutine))
      ?.labels[0]
  }

  /**
   * Removes the failures inside the step or race with the path `outer`, or all failures if no path is given. `cause` is
   * how that step, race or function has failed. The returned `Repair` lets a resume repeat the failures that have
   * clearly led to `cause`, and offers all removed ones as choices for an operator.
   */
  take(cause: Cause.Cause<unknown> | undefined, outer: Path = []): Repair {
    if (this.all.size === 0) return { forget: [], choices: {} }
    const inside = [...this.all].filter(([, { coroutine }]) =>
      outer.every((segment, i) => coroutine.path[i] === segment)
    )
    for (const [name] of inside) this.all.delete(name)
    const [all, contents] = [inside.map(([, failed]) => failed), cause && contentsOf(cause)]
    // An error identifies a failure only if no other step has failed with the same value, such as an equal string.
    const isUniqueError = (error: unknown) => all.filter(({ errors }) => errors.includes(error)).length === 1
    const inCause = all.filter(({ errors }) => errors.some((error) => contents?.has(error) && isUniqueError(error)))
    const isLast = ({ isFollowed }: Failed) => !isFollowed
    // A race that fails has one error for each of its sides. A set of failures explains the cause only if it has as
    // many errors, or is all failures. Otherwise a failure outside the set may be behind one of the errors.
    const count = Math.max(1, cause ? errorsOf(cause).length : 0)
    const explainsAll = (some: Array<Failed>) =>
      some.length === all.length || some.reduce((sum, { errors }) => sum + (errors.length || 1), 0) >= count
    // Prefer failures whose error is in the cause and after which nothing else was asked for. Then try each of the two
    // conditions alone.
    const causes = [inCause.filter(isLast), inCause, all.filter(isLast)].find(explainsAll) ?? []
    return {
      forget: causes.some(({ needsOperator }) => needsOperator) ? [] : causes.flatMap(({ labels }) => labels),
      choices: Object.fromEntries(inside.slice(-maxChoices).map(([name, { labels }]) => [name, labels]))
    }
  }
}
