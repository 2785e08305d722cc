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

/** Returns each kind of data that an export of all collections lacks. Without `names`, this user may not look for it. */
export const notExported = Effect.gen(function* () {
  const entries = yield* Catalog.list
  const known = new Set(entries.map(({ name }) => name))
  const lookups = Object.entries({
    "tuple spaces": Effect.succeed(entries.filter(isTupleSpace).map(({ name }) => name)),
    latches: InspectInbox.namesBelow(shared.latches, maxNames),
    barriers: InspectInbox.namesBelow(shared.barriers, maxNames),
    "jobs from SQL for unknown queues": Effect.map(InspectInbox.queues, (all) => all.filter((name) => !known.has(name)))
  })
  const found = yield* Effect.forEach(lookups, ([kind, lookup]) =>
    Effect.map(
      Effect.catchReason(lookup, "StoreError", "Denied", () => Effect.undefined),
      (names) => ({ kind, names })
    )
  )
  return found.filter(({ names }) => names?.length !== 0)
})

export const describeNotExported = ({ kind, names }: Effect.Success<typeof notExported>[number]): string =>
  names === undefined
    ? `Left out: ${kind}, if there are any. Only an administrator can see them, and only \`weft backup\` copies them.`
    : `Left out: ${kind} (${names.length < maxNames ? "" : "such as "}${names.slice(0, maxNames).join(", ")}). Only \`weft backup\` copies them.`
