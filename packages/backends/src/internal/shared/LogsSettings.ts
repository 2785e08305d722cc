/** A process logs once what is unsafe in the settings of its server. Commands don't, because `weft problems` lists it. */
import * as Context from "effect/Context"

export const LogsSettings = Context.Reference<boolean>("@weft/backends/LogsSettings", { defaultValue: () => true })
