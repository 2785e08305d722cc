/** Keeps the dead letters of a `LocalTupleSpace`. Its methods take the same arguments as those of a space in a store. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { Stamp } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { checkPage, checkSelection, type DeadLetterPage, type DeadLetterSelection } from "@weft/domain/internal"
import { withOptionalSelection } from "@weft/domain/internal/client"
import { StoreError } from "@weft/domain/StoreError"
import type { Entry } from "../core/SpaceTable.ts"
import type { DeadLetter } from "../TupleSpace.ts"

const stampOf = (entry: Entry<unknown>) => new Stamp(entry.stamp, 0)

const letterOf = <T>(entry: Entry<T>): DeadLetter<T> => ({
  stamp: stampOf(entry),
  value: Option.some(entry.tuple),
  deliveries: entry.history.deliveries,
  failure: entry.history.error
})

/** Runs a function whose checks throw `StoreError`. */
const catchStoreError = <A>(run: () => A): Effect.Effect<A, StoreError> =>
  Effect.catchDefect(Effect.sync(run), (error) => (StoreError.is(error) ? Effect.fail(error) : Effect.die(error)))

export class LocalDeadLetters<T> {
  /** By their encoded stamps, which sort by age. */
  private readonly letters = new Map<string, Entry<T>>()
  private readonly label: string
  private readonly requeue: (entries: ReadonlyArray<Entry<T>>) => void

  constructor(name: string, requeue: (entries: ReadonlyArray<Entry<T>>) => void) {
    this.label = `space ${JSON.stringify(name)}`
    this.requeue = requeue
  }

  get size(): number {
    return this.letters.size
  }

  add(entry: Entry<T>): void {
    this.letters.set(encodePart(stampOf(entry)), entry)
  }

  readonly list = (page?: DeadLetterPage) =>
    catchStoreError(() => {
      const { after = "", limit } = checkPage(this.label, page)
      const keys = this.oldestFirst().filter((key) => key > after)
      return keys.slice(0, limit).map((key) => letterOf(this.letters.get(key)!))
    })

  readonly retry = withOptionalSelection("retryDeadLetters", (which: DeadLetterSelection) =>
    catchStoreError(() => {
      const entries = this.take(which)
      this.requeue(entries.map((each) => ({ ...each, history: { ...each.history, deliveries: 0, error: undefined } })))
      return entries.length
    })
  )

  readonly remove = withOptionalSelection("removeDeadLetters", (which: DeadLetterSelection) =>
    catchStoreError(() => this.take(which).length)
  )

  private oldestFirst(): ReadonlyArray<string> {
    return [...this.letters.keys()].sort()
  }

  private take(which: DeadLetterSelection): ReadonlyArray<Entry<T>> {
    const selection = checkSelection(this.label, which)
    const keys = typeof selection === "number" ? this.oldestFirst().slice(0, selection) : [...selection].sort()
    const entries = keys.flatMap((key) => this.letters.get(key) ?? [])
    for (const key of keys) this.letters.delete(key)
    return entries
  }
}
