/**
 * Says whether a remote handle belongs to a connection. Both are made from a record of collections. The names of
 * members can't decide that alone, because two services may each have a map `settings`.
 */
import { sharedByCopies, weftVersion } from "@weft/domain/internal/copies"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** What tells one record from another. */
export interface RecordIdentity {
  /** The key under which Effect's context has the connection of this record. */
  readonly key: string
  /** The collections, functions and declarations, by their tags. */
  readonly handles: ReadonlyMap<string, unknown>
  /** The tag, the name and the store of each member. */
  readonly names: string
}

/** The member from which a remote handle was made. */
export interface Origin {
  readonly record: RecordIdentity
  readonly tag: string
}

export const keyPrefix = `@weft/${weftVersion}/remote/`

const made = sharedByCopies("records", () => ({ count: 0 }))

export const identityOf = (handles: RecordIdentity["handles"], names: ReadonlyArray<string>): RecordIdentity => ({
  key: keyPrefix + made.count++,
  handles,
  names: [...names].sort().join()
})

const isSubset = (a: RecordIdentity, b: RecordIdentity): boolean =>
  [...a.handles].every(([tag, handle]) => b.handles.get(tag) === handle)

/** The ways in which the record of a connection can be that of a handle, the closest first. */
export const matches: ReadonlyArray<(origin: Origin, other: RecordIdentity) => boolean> = [
  ({ record }, other) => record === other,
  // A module may name only the members that it uses: `Collections.remote({ users })`.
  ({ record, tag }, other) => other.handles.has(tag) && (isSubset(record, other) || isSubset(other, record)),
  // A hot reload or a second bundle evaluates the module of a record again.
  ({ record }, other) => record.names === other.names
]

export const belongsTo = (origin: Origin, other: RecordIdentity): boolean => matches.some((it) => it(origin, other))

/** Names records in a message. */
export const shown = (records: ReadonlyArray<RecordIdentity>): string =>
  records.map(({ handles }) => `{ ${[...handles.keys()].join(", ")} }`).join(" and ")

const advice = "Keep each record in one constant, and give that both to `remote` and to the Layer of its client"

export const noConnection = ({ record, tag }: Origin, provided: ReadonlyArray<RecordIdentity>): StoreError =>
  invalidInput(
    `Nothing was sent for "${tag}": the client's Layer has no such member of the record ${shown([record])}. Only ${shown(provided)} can be used here. Provide a client for the handle's record, too. ${advice}`
  )

export const severalConnections = ({ tag }: Origin, fitting: ReadonlyArray<RecordIdentity>): StoreError =>
  invalidInput(`"${tag}" fits several clients, those of ${shown(fitting)}. Nothing was sent. ${advice}`)

export const ofOtherConnection = ({ record, tag }: Origin, other: RecordIdentity): StoreError =>
  invalidInput(
    `The query "${tag}" is of the record ${shown([record])}, but this live client is of ${shown([other])}. Nothing was sent. Provide a client for its record, and use \`Live.clientOf(query)\``
  )
