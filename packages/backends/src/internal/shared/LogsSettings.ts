/**
 * Says whether opening a store warns of unsafe settings of its server. An application logs each such warning once. The
 * commands of `weft` switch that off, because `weft problems` lists these settings.
 */
import * as Context from "effect/Context"

export const LogsSettings = Context.Reference<boolean>("@weft/backends/LogsSettings", { defaultValue: () => true })
