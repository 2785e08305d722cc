/** Rejects unknown options of indexes and totals, for `DMap.indexed` and `Api.map`. */
import { checkOptions } from "../../../../backend/input/knownOptions.ts"
import type { IndexOptions, TotalOptions } from "../MapTypes.ts"

const common = { fields: true, key: true, of: true, version: true }

/** Throws `RangeError` for an unknown option in `indexes` or `totals` of a map. */
export const checkIndexOptions = (
  map: string,
  { indexes = {}, totals = {} }: { readonly indexes?: {} | undefined; readonly totals?: {} | undefined }
): void => {
  const label = (name: string) => `${JSON.stringify(name)} of map ${JSON.stringify(map)}`
  for (const [name, index] of Object.entries<IndexOptions<any, any, any>>(indexes))
    checkOptions(`The index ${label(name)}`, index, { ...common, unique: true })
  for (const [name, total] of Object.entries<TotalOptions<any, any, any>>(totals))
    checkOptions(`The total ${label(name)}`, total, { ...common, sum: true })
}
