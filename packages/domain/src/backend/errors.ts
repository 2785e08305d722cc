/**
 * One constructor for each reason of `StoreError`. Each takes the message, and then the other fields of its reason.
 *
 * A message says what happened and to which key, what that means for the data, and what to do next.
 */
import * as Reasons from "./StoreError.ts"

type Details<Reason> = Omit<Reason, "message">

const constructorOf =
  <Fields extends { readonly message: string }>(Reason: new (fields: Fields) => Reasons.Reason) =>
  (message: string, ...[details]: {} extends Details<Fields> ? [Details<Fields>?] : [Details<Fields>]) =>
    Reasons.make(new Reason({ message, ...details } as Fields))

export const unavailable = /* @__PURE__ */ constructorOf(Reasons.Unavailable)
export const overloaded = /* @__PURE__ */ constructorOf(Reasons.Overloaded)
export const commitUnknown = /* @__PURE__ */ constructorOf(Reasons.CommitUnknown)
export const denied = /* @__PURE__ */ constructorOf(Reasons.Denied)
export const limitExceeded = /* @__PURE__ */ constructorOf(Reasons.LimitExceeded)
export const invalidInput = /* @__PURE__ */ constructorOf(Reasons.InvalidInput)
export const undecodable = /* @__PURE__ */ constructorOf(Reasons.Undecodable)
export const corrupt = /* @__PURE__ */ constructorOf(Reasons.Corrupt)
export const schemaMismatch = /* @__PURE__ */ constructorOf(Reasons.SchemaMismatch)
export const notUnique = /* @__PURE__ */ constructorOf(Reasons.NotUnique)
export const unsupportedEffect = /* @__PURE__ */ constructorOf(Reasons.UnsupportedEffect)

/** The error of a call after the store was closed. */
export const closedError = (): Reasons.StoreError =>
  unavailable(
    "The store was closed while this process still used it. Nothing was written. Keep its Layer open until all fibers have ended."
  )
