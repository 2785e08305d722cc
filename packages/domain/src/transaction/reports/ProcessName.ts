/** The name of this process. Reports and sessions use it, and users know it as `Sessions.Owner`. */
import * as Context from "effect/Context"

/** What the web page, `weft clients` and `weft lock list` call this process, such as `billing on host 3`. Default: a part of its session's id. */
export const Owner = Context.Reference<string | undefined>("@weft/domain/Sessions/Owner", {
  defaultValue: () => undefined
})
