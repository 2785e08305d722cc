/** Lets the caller of a transaction notice that it waits by `Tx.retry`. A server then no longer counts it as load. */
import * as Context from "effect/Context"

/** Called each time before a transaction of the fiber waits for a change. */
export const OnWait = Context.Reference<(() => void) | undefined>("@weft/OnWait", { defaultValue: () => undefined })
