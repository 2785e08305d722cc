/**
 * Chooses the advice of a refusal inside a transaction. The usual one is to move the call before, after or around the
 * transaction. A server's function has no such place, because all of it is the transaction. So it brings its own advice.
 */
import { typeId } from "../../core/typeId.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { TxView } from "../kernel/TxView.ts"

/** What to do instead of a refused call. A plain string needs a place outside the transaction. */
export type Remedy = string | { readonly inside: string; readonly outside: string }

/** Replaces the advice to leave the transaction. It is a participant only so that the transaction keeps it. */
export class OwnAdvice implements Participant {
  static readonly is = typeId(this, "OwnAdvice")
  readonly text: string

  constructor(text: string) {
    this.text = text
  }

  /** A participant must have one of the hooks. */
  afterEnd(): void {}
}

// The cast is that of `asAttempt`. Browsers load this file, so it must not import that one.
export const ownAdviceOf = (tx: TxView): string | undefined => (tx as Attempt).transaction.find(OwnAdvice.is)?.text

export const adviceIn = (tx: TxView, remedy: Remedy): string => {
  const own = ownAdviceOf(tx)
  return typeof remedy === "string" ? (own ?? remedy) : `${remedy.inside} ${own ?? remedy.outside}`
}
