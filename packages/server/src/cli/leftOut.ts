/**
 * Says which other stores of an application a command on one store leaves out. A server knows its named stores and its
 * partitions. A store knows whether it is a partition, a tenant or a directory of tenants, but not of named stores.
 */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import { fence } from "@weft/domain/core/MoveCells"
import { decodeFrom } from "@weft/domain/core/keys/KeyDecode"
import { partitionMarker, perCollection, tenantMarker } from "@weft/domain/core/SystemKeys"
import { jsonOf } from "@weft/domain/core/values/JsonValue"
import { directorySchemas, firstLocationOf } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"

/**
 * Names on stderr what the command leaves out, followed by `advice`. Returns the same list, or `undefined` if the store
 * knows of no other. `isFirstLocation`: the command does not follow a store that has moved.
 */
export const sayLeftOut = Effect.fnUntraced(function* (advice: string, isFirstLocation = false) {
  const { engine } = yield* Store
  const backend = isFirstLocation ? firstLocationOf(engine.backend) : engine.backend
  // A user may read the markers, but no directory.
  const directory = engine.user === undefined ? [directorySchemas] : []
  // A server reads the old location of its store only if the first key is the fence of the move.
  const keys = [...(isFirstLocation ? [fence] : []), partitionMarker, tenantMarker]
  const { cells, ranges } = yield* backend.read({ keys, ranges: directory })
  const [partition, tenant] = cells.slice(-2)
  // The cast is right, because only `partitions/marker.ts` writes that cell.
  const count = partition === undefined ? 1 : (jsonOf(partition.value) as { readonly count: number }).count
  const others = [
    ...(backend.capabilities.otherStores ?? []),
    ...(count > 1 ? [`all but this one of ${count} partitions`] : []),
    ...(tenant === undefined ? [] : ["the other tenants and their directory"]),
    ...(ranges.flat().length === 0 ? [] : ["the tenants in this store's directory"])
  ]
  if (others.length === 0) return undefined
  yield* Console.error(`Left out: ${others.join(", ")}. ${advice}`)
  return others
})

/**
 * Names the classes that a store of a module knows of, but the module does not export. `directories` has the names of
 * the directories that it does export.
 */
export const sayNotExported = Effect.fnUntraced(function* (
  { engine }: Store.Shape,
  directories: ReadonlyArray<string>,
  hasPartitions: boolean
) {
  const { end, start } = directorySchemas
  const { cells, ranges } = yield* engine.backend.read({ keys: [partitionMarker], ranges: [{ start, end }] })
  const names = ranges.flat().map(({ key }) => String(decodeFrom(key, perCollection.schemas.length)[0]))
  const other = names.find((name) => !directories.some((each) => `${name}/`.startsWith(`${each}/`)))
  if (other !== undefined) yield* Console.error(`Left out: the tenants in ${other}. Export their class.`)
  if (cells[0] !== undefined && !hasPartitions) yield* Console.error("Left out: the partitions. Export their class.")
})
