/**
 * Checks the keys and numbers in the requests that a server gets for its raw store (`serve/store/storeHandlers.ts`).
 * Stores assume that these are valid, because an engine normally generates them. But a client of a server can send
 * anything. For example, a key with a character above 255 would be another key on disk, or stop the store. Pure.
 */
import type {
  ChangesRequest,
  CommitId,
  CommitRequest,
  ReadRequest,
  TurnRequest,
  Write
} from "@weft/domain/core/commits/Commit"
import { maxClientIdBytes } from "@weft/domain/core/commits/Limits"
import { maxClientTurns, maxTurnKeys } from "@weft/domain/core/commits/Turns"

/** Whether each character stands for one byte. */
const isBytes = (text: string): boolean => {
  for (let i = 0; i < text.length; i++) if (text.charCodeAt(i) > 255) return false
  return true
}

/** Whether a number can be a version. */
const isNaturalNumber = (number: number): boolean => Number.isSafeInteger(number) && number >= 0

const isRange = ({ end, start }: { readonly start: string; readonly end: string }): boolean =>
  isBytes(start) && isBytes(end)

const isLimit = (limit = 0): boolean => limit >= 0 && Math.floor(limit) === limit

const isWrite = (write: Write): boolean => {
  switch (write._tag) {
    case "Set":
    case "Delete":
    case "Add":
    case "Count":
      return isBytes(write.key)
    case "DeleteRange":
      return isRange(write)
    case "Append":
      return isBytes(write.prefix) && isBytes(write.suffix)
    case "Take":
      return isBytes(write.from) && isBytes(write.to ?? "") && isBytes(write.suffix)
    default:
      // The store refuses kinds that it does not know.
      return true
  }
}

const isTurnNumber = (turnNumber = 0): boolean =>
  isNaturalNumber(turnNumber) && turnNumber >= 0 && turnNumber < maxClientTurns

const isTurn = ({ client, keys, turnNumber }: TurnRequest): boolean =>
  isTurnNumber(turnNumber) &&
  client.length <= maxClientIdBytes &&
  isBytes(client) &&
  keys.length <= maxTurnKeys &&
  keys.every(isBytes)

export const isValidRead = ({ at = 0, keys, ranges, turn }: ReadRequest): boolean =>
  isNaturalNumber(at) &&
  keys.every(isBytes) &&
  ranges.every((range) => isRange(range) && isLimit(range.limit)) &&
  (turn === undefined || isTurn(turn))

export const isValidChanges = ({ from, ranges = [] }: ChangesRequest): boolean =>
  isNaturalNumber(from) && ranges.every((range) => isRange(range) && isBytes(range.suffix ?? ""))

export const isVersion = (version: number): boolean => isNaturalNumber(version) && version >= 0

export const isId = ({ client }: CommitId): boolean => isBytes(client)

export const isValidCommit = ({
  atMillis,
  base,
  id,
  ranges,
  reads,
  resolvedBelow,
  turnNumber,
  writes
}: CommitRequest): boolean =>
  (id === undefined || isId(id)) &&
  Number.isFinite(atMillis) &&
  isTurnNumber(turnNumber) &&
  isNaturalNumber(base) &&
  isNaturalNumber(resolvedBelow) &&
  reads.every(({ key, version }) => isBytes(key) && isNaturalNumber(version)) &&
  ranges.every((range) => isRange(range) && isNaturalNumber(range.version) && (range.entries ?? []).every(isEntry)) &&
  writes.every(isWrite)

const isEntry = ({ key, version }: { readonly key: string; readonly version: number }): boolean =>
  isBytes(key) && isNaturalNumber(version)
