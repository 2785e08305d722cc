/**
 * Lets a caller open a store without creating it. Opening usually creates a store that does not exist. A caller that
 * expects data forbids that, because its URL may be mistyped, and it would then show an empty store.
 */
import * as Context from "effect/Context"

/** Whether opening a store may create it. */
export const MayCreate = Context.Reference<boolean>("@weft/domain/MayCreate", { defaultValue: () => true })
