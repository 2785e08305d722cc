/**
 * Types of the two functions by which a client's handle of a collection calls the server: one for single results, and
 * one for streams.
 */
import type * as Effect from "effect/Effect"
import type * as Stream from "effect/Stream"
import type { OfferOptions } from "@weft/domain/DQueue"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"

/** Calls an operation of the collection, and returns its result. */
export type Send = (
  operation: string,
  payload?: object,
  options?: OfferOptions
) => Effect.Effect<any, StoreError, Remote>

/** Opens a stream: `changes`, or one of another name. */
export type Listen = (payload?: object, name?: string) => Stream.Stream<any, StoreError, Remote>

/** The payload of a call with an optional limit. */
export const limitPayload = (limit: number | undefined) => (limit === undefined ? {} : { limit })
