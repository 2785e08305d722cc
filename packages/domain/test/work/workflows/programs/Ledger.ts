/**
 * The event log of a random workflow program (`Program.ts`): what it and the simulated operator have done. `laws.ts`
 * checks this ledger. It is recorded independently of the workflow journal.
 */
import { Schema } from "effect"
import * as DSet from "../../../../src/data/collections/DSet.ts"

export type What =
  // `runs`: a run begins, and the value is its payload. `differs`: a run reaches a node that a deploy has changed.
  | ("runs" | "differs")
  // A run has stalled, because it has taken a step for a renamed one.
  | "suspects"
  // A run enters a node of the program, or leaves it by a result, an error or an interruption.
  | ("enters" | "returns" | "throws" | "stops")
  // A run has acquired a lock.
  | "locks"
  // In a loop, a patched step runs or is skipped, and the sleep after it begins or ends. The value names the iteration.
  | ("mails" | "mailed" | "skips" | "sleeps" | "wakes")
  // In such a loop, the old step of an iteration runs, or the patched one that replaces it.
  | ("chargesOld" | "chargesNew")
  // A patched fallback runs. Code without or with that patch runs the step that follows.
  | ("fallsBack" | "shipsOld" | "shipsNew")
  // Work begins, takes effect, or hits its injected `Flaw`. A transaction that fails writes `leaks`, which must not be
  // stored.
  | ("begins" | "does" | "fails" | "leaks")
  // The same for a transaction inside a step. The value is its name.
  | ("nestedDoes" | "nestedLeaks")
  // A plain step calls the bank. The value is its idempotency key and its amount.
  | "calls"
  // The operator has done something.
  | ("sent" | "interrupting" | "interrupted" | "resuming" | "names" | "removed" | "skipsBackoff")
  // `aborted`: the operator has aborted an execution. `forced`: the same, although no error message advised it. `kept`:
  // a child has kept its old payload.
  | ("aborted" | "forced" | "kept")
  // The operator has seen an execution in a state. The value of `shows` is a `Report`.
  | ("halted" | "ended" | "shows" | "stalled" | "hangs" | "spins")

export interface Fact {
  readonly what: What
  /** Distinguishes an execution from earlier ones with the same key. */
  readonly life: string
  readonly run?: string
  readonly node?: number
  readonly attempt?: number
  readonly value?: string
}

export interface Event extends Fact {
  /** In milliseconds. All processes have the same clock, and it never gives a time twice. */
  readonly at: number
}

/** How a process writes into the ledger. */
export interface Writer {
  readonly now: () => number
  /** Returns a string that is unique across all processes. */
  readonly unique: () => string
  readonly note: (fact: Fact) => void
}

/** Transactions write their events here, as JSON. So an event is in the ledger only if its transaction has committed. */
export const committed = DSet.make("committed", { value: Schema.String })

export const merge = (noted: ReadonlyArray<Event>, lines: ReadonlyArray<string>): ReadonlyArray<Event> =>
  [...noted, ...lines.map((line): Event => JSON.parse(line))].sort((a, b) => a.at - b.at)

export const printEvents = (events: ReadonlyArray<Event>): string =>
  events
    .map(({ at, attempt = 1, life, node, run, value, what }) =>
      [
        at.toFixed(1).padStart(8),
        life,
        run && `run ${run}`,
        node && `#${node}/${attempt}`,
        what,
        what !== "runs" && value
      ]
        .filter(Boolean)
        .join(" ")
    )
    .join("\n")
