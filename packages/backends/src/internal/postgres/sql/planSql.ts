/**
 * The settings of PostgreSQL under which the routines of the store run: how it plans their queries, and how long they
 * wait for locks.
 */

/**
 * Forces plans that use the indexes. A session keeps its plans, and a plan that was made while the tables were nearly
 * empty would scan them forever. So would any plan on a server that has turned off index scans.
 */
const planSettings = Object.entries({
  enable_seqscan: "off",
  enable_bitmapscan: "off",
  enable_indexscan: "on",
  enable_tidscan: "on",
  enable_nestloop: "on",
  plan_cache_mode: "force_generic_plan",
  jit: "off"
})

/**
 * `TRUNCATE` and `pg_restore` lock the tables in another order than a call does, and PostgreSQL could end the deadlock by
 * failing them. So a call waits for a table for only half the default `deadlock_timeout`. The process then sends it again.
 */
export const tableTimeout = "'500ms'"

/** A batch waits at most this long for the lock of its store. The process then sends it again. */
export const storeTimeout = "'5s'"

/**
 * A transaction of `PostgresTx` waits at most this long in the queue for that lock. It is twice `storeTimeout`, because
 * other batches may get every other sync.
 */
export const queueTimeout = "'10s'"

/** The `SET` clauses of a function that reads. */
export const readSettings = [...planSettings, ["lock_timeout", tableTimeout]]
  .map(([name, value]) => `set ${name} = ${value}`)
  .join(" ")

export const setLockTimeout = (timeout: string): string => `set_config('lock_timeout', ${timeout}, true)`

/**
 * A procedure with a `SET` clause can't commit. So procedures use this list of calls, which applies the same settings
 * until the transaction ends.
 */
export const setLocally = (lockTimeout: string): string =>
  [...planSettings.map(([name, value]) => `set_config('${name}', '${value}', true)`), setLockTimeout(lockTimeout)].join(
    ",\n    "
  )
