/** The defaults of `PostgresBackend.Options`, except for the limits. */
import { defaultReplyMillis } from "../shared/Watchdog.ts"

export const defaults = {
  schema: "weft",
  namespace: "default",
  temporary: false,
  migrate: true,
  maxConnections: 6,
  pollMillis: 100,
  replyMillis: defaultReplyMillis,
  patienceMillis: 30_000,
  restartEpochs: 16,
  recentBytes: 64 * 1024 * 1024
}
