/** The error of `DMap.update`. Remote handles use it, too, so this file imports nothing of the engine. */
import * as Effect from "effect/Effect"
import { format } from "effect/Formatter"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"

/** A map has no entry for the key, so `update` has changed nothing. A server function can declare it as its `error`. */
export class KeyNotFound extends Schema.TaggedError<KeyNotFound>()("KeyNotFound", {
  /** The name of the map. */
  collection: Schema.String,
  /** The key, formatted for display. */
  key: Schema.String
}) {
  override get message(): string {
    return `Map ${format(this.collection)} has no entry ${this.key}. It was not updated. Check the key, or set the entry first`
  }
}

export const keyNotFound = (collection: string, key: unknown): Effect.Effect<never, KeyNotFound> =>
  Effect.fail(new KeyNotFound({ collection, key: format(key) }))

/** Turns a `modify`, which returns `None` for a missing key, into an `update`, which fails. */
export const failIfMissing = <E, R>(
  collection: string,
  key: unknown,
  modify: Effect.Effect<Option.Option<unknown>, E, R>
): Effect.Effect<void, E | KeyNotFound, R> =>
  Effect.flatMap(modify, (before) => (Option.isSome(before) ? Effect.void : keyNotFound(collection, key)))
