/** The defaults of `PostgresBackend.Options`, except for the limits. */
import { defaultResponseTimeoutMillis } from "../shared/Watchdog.ts"

export const defaults = {
  schema: "weft",
  namespace: "default",
  temporary: false,
  migrate: true,
  maxConnections: 6,
  pollInterval: 100,
  responseTimeout: defaultResponseTimeoutMillis,
  outageTimeout: 30_000,
  restartEpochs: 16,
  recentBytes: 64 * 1024 * 1024
}
