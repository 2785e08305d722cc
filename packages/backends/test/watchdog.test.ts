/**
 * `Watchdog` probes a silent connection to find out whether it is dead, and adapts to a slow server. `test/connections`
 * has its laws on real servers.
 */
import { expect, it } from "vitest"
import { Watchdog } from "../src/internal/shared/Watchdog.ts"

it("after a slow response, an equally slow one needs no probe, and a much slower one does", async () => {
  let probes = 0
  const isWorkingFor = async () => ++probes > 0
  const options = { leaseMillis: 2_000, responseTimeoutMillis: 600_000, warn: () => {} }
  const watchdog = new Watchdog("a server", () => ({ isWorkingFor, send: async () => {}, close: () => {} }), options)
  // The watchdog must not forget the first response, however long this machine takes.
  Object.assign(watchdog.timeouts, { leaseMillis: 600_000 })

  /** Completes a call after this many checks of the watchdog (calls of `bytesRead`). Returns whether it was probed. */
  const isProbed = async (checks: number) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    const bytesRead = () => {
      if (checks-- === 0) resolve()
      return 0
    }
    const watch = watchdog.watch({ bytesRead, pendingBytes: () => 0, drop: () => {} })
    probes = 0
    watch.begin()
    await promise
    watch.end()
    watch.close()
    return probes > 0
  }

  expect([await isProbed(8), await isProbed(8), await isProbed(13)]).toEqual([true, false, true])
  watchdog.close()
})
