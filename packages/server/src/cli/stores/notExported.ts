/**
 * Finds the data of a store that only a backup copies. Locks, leaders and sessions are not listed, because they end with
 * their processes, and no backup brings them back.
 */
import * as Effect from "effect/Effect"
import { shared } from "@weft/domain/core/SystemKeys"
import { InspectInbox } from "@weft/domain/internal"
import * as Catalog from "@weft/domain/internal/Catalog"

/** At most this many latches, and as many barriers, are named. Each costs a round trip. */
const maxNames = 20

export const isTupleSpace = (entry: Catalog.Entry | Catalog.Unreadable): boolean =>
  entry.kind === "unreadable" && entry.storedKind === "TupleSpace"

/** Returns each kind of data that an export of all collections lacks. Like that export, it needs an administrator. */
export const notExported = Effect.gen(function* () {
  const entries = yield* Catalog.list
  const known = new Set(entries.map(({ name }) => name))
  return [
    { kind: "tuple spaces", names: entries.filter(isTupleSpace).map(({ name }) => name) },
    { kind: "latches", names: yield* InspectInbox.namesBelow(shared.latches, maxNames) },
    { kind: "barriers", names: yield* InspectInbox.namesBelow(shared.barriers, maxNames) },
    { kind: "jobs from SQL for unknown queues", names: (yield* InspectInbox.queues).filter((name) => !known.has(name)) }
  ].filter(({ names }) => names.length > 0)
})

export const describeNotExported = ({ kind, names }: Effect.Success<typeof notExported>[number]): string =>
  `Left out: ${kind} (${names.length < maxNames ? "" : "such as "}${names.slice(0, maxNames).join(", ")}). Only \`weft backup\` copies them.`
