/**
 * Makes the operation `changes` for the tables of collections: a stream that keeps its position across a reconnect, to
 * whichever server. The first element, `Start`, tells where the stream begins. So a client misses nothing, even if its
 * connection breaks before the first change.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { Gap, Options, Position as ChangePosition } from "@weft/domain/Changes"
import type { StoreError } from "@weft/domain/StoreError"
import { Origin, type Wire } from "../protocol/Wire.ts"
import type { Feed, ServerCall } from "./Kind.ts"

/** A position in a stream of changes: after a whole commit (its version), or after one change within a commit. */
export const Position = Schema.Union([
  Schema.Int,
  Schema.Struct({ version: Schema.Int, index: Schema.Int, origin: Schema.optional(Origin) })
])

type Position = typeof Position.Type

export const positionField = { from: Schema.optional(Position) }

const Start = Schema.TaggedStruct("Start", { from: Position })

/**
 * Begins a stream at a position, or else at the current version, and emits that position first. With `hasPositions`, it
 * also emits later positions as progress markers.
 */
export const withStartPosition = <S, A>(
  given: Position | undefined,
  server: ServerCall,
  start: (from: Position) => S,
  rest: (from: Position) => Stream.Stream<A, StoreError, any>,
  hasPositions = true
): Stream.Stream<S | A, StoreError, any> =>
  Stream.unwrap(
    Effect.map(given === undefined ? server.version : Effect.succeed<Position>(given), (from) =>
      Stream.concat(
        Stream.succeed(start(from)),
        hasPositions
          ? server.withPositions<S | A>(typeof from === "number" ? from : from.version, rest(from), start)
          : rest(from)
      )
    )
  )

/** A change, or an event of a job. */
type Change = Gap | (ChangePosition & { readonly _tag: string })

const positionAfter = (last: typeof Start.Type | Change): Position => {
  if ("version" in last) return { version: last.version, index: last.index, origin: last.origin }
  return last._tag === "Gap" ? last.to : last.from
}

/** The operation `changes` of a collection. `fields` are added to its payload. */
export const changesFeed = <C extends Change, const F extends Schema.Struct.Fields = {}>(
  change: Wire<C>,
  changes: (options: Options & Schema.Struct.Type<F>, server: ServerCall) => Stream.Stream<C, StoreError, any>,
  fields?: F
): Feed<Options & Schema.Struct.Type<F>, typeof Start.Type | C, never> => ({
  mode: "feed",
  payload: { ...fields, ...positionField },
  success: Schema.Union([Start, change]),
  run: (p, server) =>
    withStartPosition(
      p.from,
      server,
      (from) => Start.make({ from }),
      (from) => changes({ ...p, from }, server)
    ),
  resume: (p, last) => ({ ...p, from: positionAfter(last) })
})

/** Removes the `Start` elements, which only the reconnect needs. For the handle of a client. */
export const withoutStart = <C extends Change, E, R>(
  changes: Stream.Stream<typeof Start.Type | C, E, R>
): Stream.Stream<C, E, R> => Stream.filter(changes, (change): change is C => change._tag !== "Start")
