/** What `weft queue` and `weft tuple` share: the lists of leased work and of dead letters, and the commands for those. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as CliError from "effect/cli/CliError"
import * as Command from "effect/cli/Command"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { leasedOf, type Listed, type Work } from "../../admin/work.ts"
import { name } from "../collections.ts"
import { onStore, refuse, showStoreError, target } from "../common.ts"
import { limit, noteLimit, toggle } from "../flags.ts"
import { printRows } from "../output.ts"

export const listFlags = {
  dead: toggle("dead", "Lists dead letters, which failed too often, each with its last error"),
  leased: toggle("leased", "Lists what handlers hold now, each with its process"),
  limit
}

/** Returns the rows for `--dead` or `--leased`. */
export const undeliveredRows = Effect.fnUntraced(function* (
  work: Work,
  { dead, leased, limit }: { readonly dead: boolean; readonly leased: boolean; readonly limit: number }
) {
  if (dead && leased) return yield* refuse("Give --dead or --leased, not both.")
  const found: ReadonlyArray<Listed> = dead ? yield* work.handle.deadLetters({ limit }) : yield* leasedOf(work, limit)
  return found.map(({ deliveries, failure, holder, unreadable, value }) => ({
    holder,
    deliveries,
    failure,
    value: Option.getOrUndefined(Option.map(value, work.toJson)),
    unreadable
  }))
})

/** Makes the commands `retry` and `remove-dead`. */
export const deadLetterCommands = (
  open: (name: string) => Effect.Effect<Pick<Work, "handle">, CliError.UserError | StoreError, Store>
) => {
  const command = (word: string, method: "retryDeadLetters" | "removeDeadLetters", result: string, help: string) =>
    Command.make(
      word,
      { ...target, name, limit },
      Effect.fnUntraced(function* ({ json, limit, name, ...options }) {
        const write = Effect.flatMap(open(name), ({ handle }) => handle[method](limit))
        const count = yield* onStore(options, write)
        yield* printRows(json, [{ [result]: count }])
        yield* noteLimit(limit, count)
      }, showStoreError)
    ).pipe(Command.withDescription(help))
  return [
    command("retry", "retryDeadLetters", "retried", "Requeues dead letters"),
    command("remove-dead", "removeDeadLetters", "removed", "Deletes dead letters permanently, oldest first")
  ]
}
