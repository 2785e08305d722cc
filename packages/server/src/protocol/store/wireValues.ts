/**
 * Converts between the `Value`s of a store and the bytes in its messages.
 *
 * A Schema could do that. But `SchemaBinary` then runs Schema's interpreter over the whole message, in addition to its own
 * pass. It skips that only for Schemas without transformations and checks.
 */
import type { CacheUpdate } from "@weft/domain/unstable"
import type { Cell, Change, CommitRequest, Entry, ReadReply, Reply } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"

/** `T` with bytes in place of each `Value`. */
export type OnWire<T> = T extends Value ? Uint8Array : T extends object ? { readonly [K in keyof T]: OnWire<T[K]> } : T

type Convert = (value: Value) => Value

const toBytes = (value: Value): unknown => value.bytes
const toValue = (bytes: unknown): Value => new Value(bytes as Uint8Array)

/**
 * Makes both directions from a function that replaces each value of a message. That function never looks into a value,
 * so the casts are safe.
 */
const codecOf = <T>(mapValues: (message: T, convert: Convert) => T) => ({
  encode: <M extends T>(message: M) => mapValues(message, toBytes as Convert) as OnWire<M>,
  decode: <M extends T = T>(message: OnWire<M>) => mapValues(message as T, toValue) as M
})

const mapCell = ({ value, version }: Cell, convert: Convert): Cell => ({ value: convert(value), version })

const mapEntries = (entries: ReadonlyArray<Entry>, convert: Convert) =>
  entries.map(({ cell, key }) => ({ key, cell: mapCell(cell, convert) }))

const mapLists = (lists: ReadonlyArray<ReadonlyArray<Entry>>, convert: Convert) =>
  lists.map((entries) => mapEntries(entries, convert))

const mapUpdate = <U extends CacheUpdate>(update: U, convert: Convert): U =>
  update.values === undefined ? update : { ...update, values: mapEntries(update.values, convert) }

export const updateCodec = codecOf<CacheUpdate>(mapUpdate)

export const readCodec = codecOf<ReadReply & CacheUpdate>((reply, convert) => ({
  ...mapUpdate(reply, convert),
  cells: reply.cells.map((cell) => cell && mapCell(cell, convert)),
  ranges: mapLists(reply.ranges, convert)
}))

export const requestCodec = codecOf<CommitRequest>((request, convert) => ({
  ...request,
  writes: request.writes.map((write) => ("value" in write ? { ...write, value: convert(write.value) } : write))
}))

export const replyCodec = codecOf<Reply>((reply, convert) =>
  reply._tag === "Committed" && reply.taken !== undefined ? { ...reply, taken: mapLists(reply.taken, convert) } : reply
)

export const changeCodec = codecOf<Change>((change, convert) => {
  if (change._tag !== "Commit") return change
  const changes = change.changes.map(({ after, before, key }) => ({
    key,
    before: before && mapCell(before, convert),
    after: after && mapCell(after, convert)
  }))
  return { ...change, changes }
})
