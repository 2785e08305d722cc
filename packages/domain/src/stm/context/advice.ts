/**
 * Chooses the advice in the error message for a call that is not allowed inside a transaction. The usual advice is to
 * move the call before, after or around the transaction. That is impossible in a server's function, because all of it
 * is the transaction. So such a function supplies its own advice.
 */
import { typeId } from "../../core/typeId.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { TxView } from "../kernel/TxView.ts"

/**
 * What to do instead of a refused call. `inside` works within the transaction. `outside`, like a plain string, requires
 * leaving it.
 */
export type Remedy = string | { readonly inside: string; readonly outside: string }

/** Replaces the advice to leave the transaction. It is a participant only so that the transaction keeps it. */
export class OwnAdvice implements Participant {
  static readonly is = typeId(this, "OwnAdvice")
  readonly text: string

  constructor(text: string) {
    this.text = text
  }

  /** Does nothing. The type `Participant` requires at least one hook. */
  afterEnd(): void {}
}

// This repeats the cast of `asAttempt`, because browsers load this file, and must not load `Attempt.ts`.
export const ownAdviceOf = (tx: TxView): string | undefined => (tx as Attempt).transaction.find(OwnAdvice.is)?.text

export const adviceIn = (tx: TxView, remedy: Remedy): string => {
  const own = ownAdviceOf(tx)
  return typeof remedy === "string" ? (own ?? remedy) : `${remedy.inside} ${own ?? remedy.outside}`
}
