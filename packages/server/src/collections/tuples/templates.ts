/** A template says which tuples match. It travels as JSON. This file has what both kinds of tuple spaces share. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { fromData, toData } from "@weft/tuplespace/internal/client"
import type { Wire } from "../../protocol/Wire.ts"

export const templateField = { template: Schema.String }

export interface WithTemplate {
  readonly template: string
}

export const noticeOf = <T>(tuple: Wire<T>) =>
  Schema.Union([Schema.TaggedStruct("Out", { tuple }), Schema.TaggedStruct("Missed", { count: Schema.Int })])

const invalid = (name: string, detail: string): StoreError =>
  invalidInput(`Invalid template for "${name}": ${detail}. No tuple was taken`)

/** For the server. The space checks the template. */
export const templateOf = (name: string, { template }: WithTemplate): Effect.Effect<any, StoreError> =>
  Effect.try({ try: () => fromData(JSON.parse(template)), catch: (error) => invalid(name, String(error)) })

/** Returns a function that makes a method of a client from a call. The types of the method are those of the space. */
export const methodsOf =
  (name: string) =>
  <R>(call: (payload: WithTemplate) => Effect.Effect<unknown, StoreError, R>) =>
  (template: unknown): Effect.Effect<any, StoreError, R> => {
    const data = Array.isArray(template) ? toData(template) : undefined
    return data === undefined
      ? Effect.fail(
          invalid(
            name,
            "it is no array, or has a Schema or a function that the server does not know. Use where(predicate)"
          )
        )
      : call({ template: JSON.stringify(data) })
  }
