/** Lets a server notice that a transaction waits by `Tx.retry`, and so no longer loads the store. */
import * as Context from "effect/Context"

/** Called each time before a transaction of the fiber waits for a change. */
export const OnWait = Context.Reference<(() => void) | undefined>("@weft/OnWait", { defaultValue: () => undefined })
