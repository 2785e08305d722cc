/**
 * Finds the *aliases* in a restore: further names of one store, such as a server's own store that is also partition 0.
 *
 * The name of a location does not tell, because a cloned file has the same one. So the targets that share such a name
 * each claim a cell of their store. A target that finds the claim of another one is the same store.
 */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import { invalidInput } from "../backend/errors.ts"
import { SessionNames } from "../backend/SessionNames.ts"
import { encodePart } from "../core/keys/KeyCodec.ts"
import { moves } from "../core/SystemKeys.ts"
import { jsonOf, jsonValue } from "../core/values/JsonValue.ts"
import * as Operation from "../stm/operations/Operation.ts"
import { Store } from "../stm/store/Store.ts"
import { inParallel } from "./Part.ts"
import type { Target } from "./Target.ts"

/** A cell with this prefix is in no backup, and does not count as data. So a killed restore may leave it behind. */
const claimKey = moves + encodePart("alias")

/**
 * Maps each alias to the last of the `targets` with the same store, which then restores that store. Fails if the
 * backups of two different stores would go there. Two partitions or tenants are different stores, even if one was
 * cloned from the other.
 */
export const findAliases = Effect.fnUntraced(function* (targets: ReadonlyArray<Target>) {
  const checked = targets.filter(({ location }) => location !== undefined)
  const groups = Object.values(Arr.groupBy(checked, ({ location }) => `at ${location}`))
  const candidates = groups.filter(({ length }) => length > 1).flatMap(Arr.reverse)
  const run = yield* Effect.flatten(SessionNames)
  const claims = new Map(candidates.map((target, index) => [`${run} ${index}`, target]))
  const aliases = new Map<Target, Target>()
  for (const [claim, target] of claims) {
    const findOwner = Operation.make(Store, "restore.claim", (tx) => {
      const value = tx.get(claimKey)
      const owner = value && claims.get((jsonOf(value) as { readonly claim: string }).claim)
      if (owner === undefined) tx.set(claimKey, jsonValue({ claim }))
      return owner
    })
    yield* target.use(() => Effect.map(findOwner, (owner) => void (owner && aliases.set(target, owner))))
  }
  const release = Operation.make(Store, "restore.release", (tx) => tx.delete(claimKey))
  yield* Effect.forEach(candidates, (target) => target.use(() => release), inParallel)
  for (const [alias, owner] of aliases) {
    const { identity, partition, tenant } = alias.saved
    if (identity === owner.saved.identity && partition === undefined && tenant === undefined) continue
    return yield* invalidInput(
      `The URLs of ${alias.label} and ${owner.label} lead to one store. Nothing was changed. Give each its own`
    )
  }
  return aliases
})
