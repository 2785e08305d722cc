/**
 * Reads commits from the log of a file store, for change streams. Synchronous.
 *
 * A commit that inserts many bytes, a *bulk load*, writes its cells straight to the table, and its log row omits the
 * new values. Such a value is either still in its cell, or it is the before-image in the next change of its key. The
 * log loses only its oldest rows, so that change is still there.
 */
import type { Cell, ChangesRequest, CommitRecord, KeyChange } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Key } from "@weft/domain/core/keys/Key"
import * as KeyDecode from "@weft/domain/core/keys/KeyDecode"
import { select } from "@weft/domain/core/machine/MachineReads"
import { corrupt } from "@weft/domain/internal/errors"
import { decodeBatch, detachedChange, type LoggedChange } from "../shared/logCodec.ts"
import type { Database } from "./Database.ts"

/**
 * A stream reads the log in steps. A step ends after this many log rows, or with the commit that exceeds this many
 * bytes. Each subscriber has a whole step in memory.
 */
const maxStepRows = 64
const maxStepBytes = 8 * 1024 * 1024

/** Estimated memory of a change besides its values, in bytes. */
const changeBytes = 100

export interface Step {
  /** The commits that the request selects. */
  readonly records: ReadonlyArray<CommitRecord>
  /** The version that the step reaches. */
  readonly to: Version
}

interface Source {
  readonly database: Database
  /** The current cell of a key. */
  readonly cell: (key: Key) => Cell | undefined
}

/**
 * Returns the next commits after the version `from`. At least one must exist, and they must be in the log rows after
 * `seq`. Call it within a transaction.
 */
export const commitsAfter = (source: Source, seq: number, from: Version, request: ChangesRequest): Step => {
  const { records, to } = readStep(source.database, seq, from, request)
  return { records: fillOmittedValues(source, seq, records), to }
}

const readStep = (database: Database, seq: number, from: Version, request: ChangesRequest): Step => {
  const records: Array<CommitRecord> = []
  let to = from
  let bytes = 0
  let left = maxStepRows
  let next = from + 1
  for (const row of database.logFrom(seq)) {
    for (const { resolvedBelow: _, ...record } of decodeBatch(row.body, "views").commits) {
      if (record.version <= from) continue
      // The caller has found `seq` by a search that verifies no checksums. If corruption has misled that search, the
      // versions here don't continue `from`.
      if (record.version !== next++) database.refuseLogRow(seq)
      const selected = select(record, request)
      if (selected !== undefined)
        records.push(request.values ? { ...selected, changes: selected.changes.map(detachedChange) } : selected)
      for (const change of record.changes) bytes += bytesOf(change)
      if (bytes > maxStepBytes) return { records, to: record.version }
    }
    to = Math.max(to, row.version)
    if (row.version > from && --left === 0) break
  }
  // There must be a commit after `from`. If none was found, a corrupted page hides its row. Without an error, the
  // stream would ask for it forever.
  if (to === from) database.refuseLogRow(seq + 1)
  return { records, to }
}

const bytesOf = ({ after, before, omittedBytes = 0 }: LoggedChange): number =>
  changeBytes + (before?.value.size ?? 0) + (after?.value.size ?? omittedBytes)

const isOmitted = ({ omittedBytes }: LoggedChange): boolean => omittedBytes !== undefined

/** A change whose new cell may still be missing. */
interface ChangeToFill extends KeyChange {
  after: Cell | undefined
}

/** Changes whose new value was overwritten since, by their key and version. */
type Overwritten = Map<Key, Map<Version, ChangeToFill>>

/** Fills in the new values that the rows of bulk loads omit: from the current cells, or else from later rows. */
const fillOmittedValues = (source: Source, seq: number, records: Step["records"]): Step["records"] => {
  const overwritten: Overwritten = new Map()
  const complete = ({ before, key }: KeyChange, version: Version): KeyChange => {
    const change: ChangeToFill = { key, before, after: source.cell(key) }
    if (change.after?.version !== version)
      overwritten.set(key, (overwritten.get(key) ?? new Map()).set(version, change))
    return change
  }
  const completed = records.map((record) =>
    record.changes.some(isOmitted)
      ? { ...record, changes: record.changes.map((each) => (isOmitted(each) ? complete(each, record.version) : each)) }
      : record
  )
  if (overwritten.size > 0) findOverwritten(source.database, seq, overwritten)
  return completed
}

/** Searches the log for the change that has replaced each of these values, and takes the value from there. */
const findOverwritten = (database: Database, seq: number, overwritten: Overwritten): void => {
  const isWanted = ({ changes }: CommitRecord): boolean => changes.some(({ key }) => overwritten.has(key))
  for (const { body } of database.logFrom(seq)) {
    if (!decodeBatch(body, "keys").commits.some(isWanted)) continue
    for (const { before, key } of decodeBatch(body).commits.flatMap(({ changes }) => changes)) {
      const versions = overwritten.get(key)
      const change = before === undefined ? undefined : versions?.get(before.version)
      if (change === undefined) continue
      change.after = before
      versions!.delete(before!.version)
      if (versions!.size === 0) overwritten.delete(key)
    }
    if (overwritten.size === 0) return
  }
  const key = KeyDecode.format(overwritten.keys().next().value!)
  const message = `The log in ${database.path} is corrupted: an earlier value of ${key} is missing. The change was not returned. Run an integrity check, or restore a backup.`
  throw corrupt(message, { key })
}
