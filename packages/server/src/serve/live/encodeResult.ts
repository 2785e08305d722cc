/**
 * Encodes the results of a query. A write usually changes few items of a list, and the store returns the same frozen
 * objects for the others. So unchanged items reuse their encoded text, and only new items pass through the Schema.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import { isPlain } from "@weft/domain/core/values/Sharing"
import { JsonCodec } from "@weft/domain/internal"
import { wire } from "../../protocol/Wire.ts"
import { ResultText } from "./ResultText.ts"

/** `earlier`: a text that the same function has returned. Dies if the value does not match the Schema. */
export type Encoder = (value: unknown, earlier?: ResultText) => Effect.Effect<ResultText>

/**
 * Whether a Schema is a list in which the JSON of each item depends only on that item. Only then may an item keep its
 * text. A transformation, for example, could read the clock or count the items.
 */
const isPlainList = (ast: SchemaAST.AST): boolean =>
  ast._tag === "Arrays" &&
  ast.elements.length === 0 &&
  ast.checks === undefined &&
  ast.encodingChecks === undefined &&
  isPlain(ast)

const maxDepth = 8

/** Whether nobody can change a value. A frozen object could still have a getter, or inherit a field. */
const isImmutable = (value: unknown, depth = 0): boolean => {
  if (typeof value !== "object" || value === null) return typeof value !== "function"
  if (!Object.isFrozen(value) || depth > maxDepth) return false
  if (Object.getPrototypeOf(value) !== (Array.isArray(value) ? Array.prototype : Object.prototype)) return false
  return Object.getOwnPropertyNames(value).every((name) => {
    const field = Object.getOwnPropertyDescriptor(value, name)!
    return "value" in field && isImmutable(field.value, depth + 1)
  })
}

/** `what` names the value in the message of a defect. */
export const encoderOf = (what: string, statusPrefix: string, schema: Schema.Constraint): Encoder => {
  const encode = Schema.encodeUnknownEffect(JsonCodec.of(wire(schema)))
  const whole: Encoder = (value) =>
    Effect.matchEffect(encode(value), {
      onSuccess: (json) => Effect.succeed(new ResultText(statusPrefix, json)),
      onFailure: ({ message }) => Effect.die(new TypeError(`its ${what} does not match its Schema: ${message}`))
    })
  if (!isPlainList(schema.ast)) return whole
  return (list, earlier) => {
    if (!Array.isArray(list)) return whole(list)
    const all: ReadonlyArray<unknown> = Array.from(list)
    const texts = earlier?.textsOf(all) ?? []
    return Effect.matchEffect(encode(all.filter((_, i) => texts[i] === undefined)), {
      onSuccess: (encoded) => {
        const added = (encoded as ReadonlyArray<unknown>).values() // the Schema is that of a list
        const json = all.map((_, i) => (texts[i] === undefined ? added.next().value : undefined))
        // Only objects reuse their text, because the lookup in `textsOf` would confuse `0` with `-0`.
        const mayKeep = (item: unknown) => typeof item === "object" && isImmutable(item)
        const values = all.map((item, i) => (texts[i] !== undefined || mayKeep(item) ? item : undefined))
        return Effect.succeed(new ResultText(statusPrefix, json, { values, texts }))
      },
      // The message must name the position in the whole list.
      onFailure: () => whole(list)
    })
  }
}
