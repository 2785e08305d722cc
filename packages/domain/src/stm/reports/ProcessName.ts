/** The name of this process. Reports and sessions use it, and users know it as `Sessions.Owner`. */
import * as Context from "effect/Context"

/** Returns `undefined` in a browser, which has neither host nor pid, and in a sandbox that refuses to tell its host. */
const hostAndPid = (): string | undefined => {
  try {
    const { getBuiltinModule, pid } = globalThis.process
    return `${getBuiltinModule("node:os").hostname()} pid ${pid}`
  } catch {
    return undefined
  }
}

/**
 * The name of this process in `weft problems`, the dashboard, `weft clients` and `weft lock list`. Default: its host
 * and pid, such as `web-3 pid 4711`. In a browser, a part of its session's id.
 */
export const Owner = Context.Reference<string | undefined>("@weft/domain/Sessions/Owner", { defaultValue: hostAndPid })
