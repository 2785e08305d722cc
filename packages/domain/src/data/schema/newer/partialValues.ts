/**
 * Marks the objects whose author does not know all their fields, such as the arguments that an old client has sent to a
 * newer function. Decoding has given these fields their defaults. If such an object is written over a stored value, the
 * fields must keep what is stored instead.
 */
import { sharedByCopies } from "../../../backend/copies.ts"
import type { SchemaContext } from "../synchronous.ts"

/** Returns the object with the fields of `stored` that its author does not know. Throws `StoreError` if it can't. */
type Complete = (stored: unknown, context: SchemaContext) => unknown

/** The map exists only once an object is marked, so that other writes pay no lookup. */
const marks = /* @__PURE__ */ sharedByCopies("partialValues", (): { of?: WeakMap<object, Complete> } => ({}))

export const markAsPartial = (value: object, complete: Complete): void =>
  void (marks.of ??= new WeakMap()).set(value, complete)

/** Returns `undefined` for a value that is not marked. */
export const completionOf = (value: unknown): Complete | undefined => marks.of?.get(value as object)
