/**
 * What local spaces and spaces in a store share to remember which tuples don't match a template.
 *
 * A predicate or a custom Schema may read the clock or other state, so a tuple may match later. With those, only a
 * worker skips tuples, and only while it finds others. It tests them all again before it waits, and also after one
 * search for each `minMismatches` of them, so that none starves.
 */
import { Is, type Compiled, Where } from "./Template.ts"
import { toData } from "./TemplateData.ts"

/** A search that passes fewer tuples than this remembers nothing, because testing them again costs less. */
export const minMismatches = 32

/** The maximum number of templates for which a space remembers that. */
export const maxRememberedTemplates = 256

/** Whether a template runs no code of the user, so that a mismatch is final. */
export const isStable = ({ fields }: Compiled): boolean => !fields.some(Where.is) && toData(fields) !== undefined

/** Whether a search may skip the tuples that have not matched before. */
export const maySkip = (template: Compiled): boolean => template.isOfWorker === true || isStable(template)

export const ofWorker = (template: Compiled): Compiled => ({ ...template, isOfWorker: true })

const fieldNumbers = new WeakMap<object, number>()
let lastFieldNumber = 0

/** Identifies a field that is not plain data, such as a custom Schema. `is` makes a new object for it at each call. */
const numberOf = (field: unknown): number => {
  // The cast is right, because all other values are plain data, except for symbols.
  const identity = (Is.is(field) ? (field.schema?.ast ?? field) : Object(field)) as object
  if (!fieldNumbers.has(identity)) fieldNumbers.set(identity, ++lastFieldNumber)
  return fieldNumbers.get(identity)!
}

/** Returns a string that only templates with the same matches have. */
export const keyOfTemplate = ({ fields }: Compiled): string =>
  JSON.stringify(fields.map((field) => toData([field]) ?? numberOf(field)))
