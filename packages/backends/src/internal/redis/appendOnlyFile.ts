/**
 * Tells from `INFO` whether a Redis server has an append-only file (AOF), and says what to do if it has none. Without
 * one, a restart loses all commits since the last snapshot. Hosted servers hide `CONFIG`, but not `INFO`. Pure.
 */
import type { Problem } from "@weft/domain/Backend"
import { denied } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/**
 * - `on`: a restart loads the file.
 * - `off`: there is no file, or the server fails to write its first one, or does not tell.
 * - `unfinished`: the server is writing its first file. Until that is whole, a restart loads nothing.
 * - `loading`, `replica`: not known yet. Redis reports no file while it loads one, or a copy of its primary.
 */
export type AofState = "on" | "off" | "unfinished" | "loading" | "replica"

export const isRewriting = (persistence: string): boolean => /^aof_rewrite_(in_progress|scheduled):1/m.test(persistence)

/** The arguments are these sections of `INFO`. */
export const aofStateOf = (persistence: string, replication: string): AofState => {
  if (/^(async_)?loading:1/m.test(persistence)) return "loading"
  if (!/^aof_enabled:1/m.test(persistence)) return /^role:slave/m.test(replication) ? "replica" : "off"
  // `aof_enabled` is 1 from `CONFIG SET appendonly yes` on. Redis schedules a failed first rewrite again.
  if (!isRewriting(persistence) || !/^aof_base_size:0\b/m.test(persistence)) return "on"
  return /^aof_last_bgrewrite_status:err/m.test(persistence) ? "off" : "unfinished"
}

/** Why the opening of a store waits. */
export const waitReasons = {
  unfinished: "it has not finished its first append-only file, so don't restart it",
  loading: "it is loading its data",
  replica: "this server is a replica"
}

/** The order matters: a server that starts with `appendonly yes` ignores its snapshot, and comes up empty. */
const remedies =
  "To keep the data, don't restart the server yet. First run CONFIG SET appendonly yes, on each replica and node too. " +
  "Wait until INFO persistence shows aof_rewrite_in_progress:0, aof_rewrite_scheduled:0 and aof_last_bgrewrite_status:ok. " +
  "Then make it permanent, with CONFIG REWRITE, or by starting the server with --appendonly yes from now on. " +
  "Or, in the store's URL or options, set durability=memory if the data may be lost, or durability=external if the host keeps it in another way"

const withoutAof = "has no append-only file, so a restart would lose acknowledged commits"

export const aofRefusal = (storeLabel: string): StoreError =>
  denied(`The Redis server of ${storeLabel} ${withoutAof}. Nothing was opened or changed. ${remedies}.`)

/** For a store that is open already. */
export const aofProblem: Problem = {
  level: "error",
  message: `The store's Redis server ${withoutAof}. Processes can't start on it. ${remedies}`
}
