/**
 * Fetches what many takes of one transaction will read. By itself, each take needs two round trips: for an index entry,
 * and then for its tuple. Nothing here joins the read set but the list of indexes, so a wrong guess costs only bytes.
 */
import type { TxView } from "@weft/domain/unstable"
import type { Compiled } from "../core/Template.ts"
import type { SpaceCells } from "./SpaceCells.ts"
import { classesOf, maskPrefix, rangeOf, stampOf, templateClass } from "./SpaceKeys.ts"

/** `templates` has one for each take. Costs two round trips, or three if an arity has several indexes. */
export const prefetchTakes = (cells: SpaceCells<any>, tx: TxView, templates: ReadonlyArray<Compiled>): void => {
  const { base, keys } = cells
  const byClass = [...Map.groupBy(templates, (template) => templateClass(template, true))]
  const byIndex = [
    ...new Map(templates.map((template) => [maskPrefix(template.arity, template.mask), template])).values()
  ]
  const ticketsOf = (each: string) => rangeOf(keys.tickets + each, 1)
  // A take that skips the entries of earlier ones may read a little beyond its own (`readMerged.ts`).
  const entries = byClass.map(([each, { length }]) => rangeOf(keys.entries + each, length === 1 ? 1 : length + 2))
  tx.prefetch(
    byIndex.map((template) => cells.maskKey(template)),
    [
      keys.firstDelayed,
      ...byIndex.flatMap((template) => [cells.masksRange(template), ticketsOf(maskPrefix(template.arity, 0))]),
      ...byClass.map(([each]) => ticketsOf(each)),
      ...entries
    ]
  )
  const tupleKeys = entries.flatMap((range) => tx.peek(range)).map(({ key }) => keys.tuples + stampOf(key))
  tx.prefetch(tupleKeys, [])
  // The tickets of another index are in a class that depends on the tuple.
  if (byIndex.every(({ arity, mask }) => cells.masks(tx, arity).every((other) => other === 0 || other === mask))) return
  const classes = tupleKeys.flatMap((key) => {
    const value = tx.get(key)
    const read = value && base.values.decodeOrError(tx, value, key)
    return read?._tag === "Success" ? classesOf(read.success, cells.masks(tx, read.success.length)) : []
  })
  tx.prefetch([], [...new Set(classes)].map(ticketsOf))
}
