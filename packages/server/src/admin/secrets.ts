/** Hides the `Redacted` parts of values on the dashboard and on the command line, until the operator asks for them. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import type * as Catalog from "@weft/domain/Catalog"
import * as Secrets from "@weft/domain/core/values/Secrets"

/** Whether the operator has asked to see secrets. */
export const Reveal = Context.Reference<boolean>("@weft/server/admin/Reveal", { defaultValue: () => false })

export const revealIf = (reveal = false) => Effect.provideService(Reveal, reveal)

/** Returns the collection with a `toJson` that hides secrets, unless they are revealed. */
export const asShown = <E extends Pick<Catalog.Entry, "redact" | "toJson">>(entry: E): Effect.Effect<E> =>
  Reveal.useSync((reveal) => (reveal ? entry : { ...entry, toJson: (value) => entry.redact(entry.toJson(value)) }))

/**
 * Returns a function that shows JSON which is stored without its Schema: the results of jobs, and all values of
 * workflows.
 */
export const showStored: Effect.Effect<(json: unknown) => Schema.Json | undefined> = Reveal.useSync(
  (reveal) => (stored) => {
    // The cast is right, because without the Schema, such a value is read as plain JSON.
    const json = stored as Schema.Json | undefined
    return json === undefined ? undefined : Secrets.unlabelled(reveal ? json : Secrets.hideLabelled(json))
  }
)
