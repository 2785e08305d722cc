/**
 * A client and a server may be of different releases of an application. So the client sends the signatures of its
 * functions and queries, and the server compares them with its own. A *signature* describes the Schemas of a payload, a
 * result and an error. That of a collection has its key and its value as the payload. docs/internals/RPC.md has the
 * design.
 */
import * as Schema from "effect/Schema"
import { murmur3 } from "@weft/domain/core/keys/murmur3"
import { type Shape, forWire as shapeOf } from "@weft/domain/core/values/Shape"
import { schemaMismatch } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { type Payload, structOf } from "./payloads.ts"

/**
 * The name under which a server offers the call that compares the digests of signatures. No name in an API equals it.
 */
export const signaturesTag = "signatures of the API"

/**
 * A call has the text of its signature in this header, until the client knows that its server accepts the signature.
 * A write to a collection has the digest instead, unless the server needs the text.
 */
export const signatureHeader = "weft-signature"

/** What the text of a signature has, as JSON. */
export interface Shapes {
  readonly kind: "collection" | "function" | "query" | "workflow"
  readonly payload: Shape
  readonly success: Shape
  readonly error: Shape
}

export interface Signature {
  readonly text: string
  readonly digest: number
}

interface Schemas {
  readonly payload: Payload
  readonly success: Schema.Constraint
  readonly error?: Schema.Constraint | undefined
}

/** A recursive Schema may not be complete while its module loads. So the signature is made when it is first needed. */
export const signatureOf = (kind: Shapes["kind"], { error = Schema.Never, payload, success }: Schemas) => {
  let made: Signature | undefined
  return (): Signature => {
    if (made !== undefined) return made
    const shapes = { kind, payload: shapeOf(structOf(payload)), success: shapeOf(success), error: shapeOf(error) }
    const text = JSON.stringify(shapes satisfies Shapes)
    return (made = { text, digest: murmur3(text) })
  }
}

/** How many of a client's calls can work. With `some`, a payload, a result or an error may not match the other side. */
export const Compatibility = Schema.Literals(["all", "some", "none"])
export type Compatibility = typeof Compatibility.Type

/** The reason may quote a whole payload, and the server stores the error. */
const maxReasonLength = 500

/** The error of a call that does not match the other side's declaration. */
export const outdated = (name: string, why: string): StoreError =>
  schemaMismatch(
    `The client and the server declare ${JSON.stringify(name)} differently: ${why.slice(0, maxReasonLength)}. ` +
      "Nothing was changed. Reload the page, or give both sides the same release",
    { collection: name, code: "Outdated" }
  )
