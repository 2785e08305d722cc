/**
 * Lets the SQL function `add_job` notify a relay only while the relay sleeps, because PostgreSQL syncs the commits of
 * notifying transactions one by one. A *relay* moves the jobs of an inbox to their queue. It *sleeps* while it waits
 * for a notification instead of polling. A caller is a transaction that calls `add_job`, and a listener is the
 * connection on which a process listens (`Notifier.ts`).
 *
 * | advisory lock | is held | by |
 * | --- | --- | --- |
 * | `sleepers`, of a queue | shared, by the session | each listener whose relay sleeps |
 * | `silent`, of a queue | shared, by the transaction | each caller that has seen no sleeper |
 * | `notifying`, of the database | by the transaction | one of the callers that notify |
 *
 * A listener takes `sleepers`, and then polls until `silent` is free. A caller takes `silent`, and then tests
 * `sleepers`. So at least one of them notices the other: either the caller notifies, or the relay polls until the
 * caller has ended. Nobody waits for a lock, and the locks of a dead process end with its session.
 *
 * A notification slows a caller down only if others notify at the same time. A caller notices that when it can't get
 * `notifying`, and then says in its payload that callers contend. The listener then releases `sleepers`, so that the
 * callers stop notifying, and its relay polls for as long as it finds rows.
 */
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import type { Inbox } from "@weft/domain/Backend"
import type { Connection } from "../connections/Endpoint.ts"

export type Relay = Parameters<Inbox["watch"]>[1]

/** The first of the two integer keys of each advisory lock. */
export const locks = { sleepers: 0x57_66_49_01, silent: 0x57_66_49_02, notifying: 0x57_66_49_03 }

/**
 * The server's table of locks is limited, so all queues share 2^10 keys for their locks. If two queues have the same
 * key, that only causes needless notifications.
 */
const keyBits = 10

/**
 * Returns SQL for the second key of a queue's locks. `name` is an SQL expression for the name that the relay listens
 * to. That name ends with a hash, from which the key is taken.
 */
export const lockKeySql = (name: string): string => `('x' || right(${name}, 3))::bit(${keyBits})::int`

/** The payload of a caller that notifies at the same time as another one. */
const contended = "contended"

/** A relay begins to poll only if a `contended` notification follows the one before within this many milliseconds. */
const contentionMillis = 1000

/** Time between two reads of a relay that is awake, in milliseconds. */
const awakePollMillis = 25

/**
 * A relay sleeps again after `quietPolls` polls in a row without a row. After `maxAwakePolls` it does so in any case,
 * to find out whether the callers still contend.
 */
const quietPolls = 8
const maxAwakePolls = 200

/** Longest time between two checks whether the callers that hold `silent` have ended, in milliseconds. */
const maxSilentPollMillis = 1000

/**
 * The end of `add_job`, which notifies if a relay sleeps. It tests `sleepers` by locking and unlocking it. Both are in
 * one expression, so that a cancellation can't come between them and leave the lock held.
 */
export const wakeRelaySql = (name: string, key: string): string => {
  const nobodySleeps = `(pg_try_advisory_lock(${locks.sleepers}, ${key}) and pg_advisory_unlock(${locks.sleepers}, ${key}))`
  return `-- The first test keeps callers that notify from holding the lock for whose release a relay polls.
  if not (${nobodySleeps}
    and pg_try_advisory_xact_lock_shared(${locks.silent}, ${key})
    and ${nobodySleeps}) then
    perform pg_notify(${name}, case when pg_try_advisory_xact_lock(${locks.notifying}, 0) then '' else '${contended}' end);
  end if;`
}

/** Polls for a relay while callers contend, and returns when the relay should sleep again. */
const pollWhileContended = Effect.fnUntraced(function* (relay: Relay) {
  for (let [polls, quiet] = [0, 0]; polls < maxAwakePolls && quiet < quietPolls; polls++) {
    yield* Effect.sleep(awakePollMillis)
    quiet = relay.isBusy() ? 0 : quiet + 1
    relay.wake()
  }
})

/** Wakes a relay whenever its inbox may have a new row, until it is interrupted. */
export const listenToInbox = Effect.fnUntraced(function* ({ driver, tag }: Connection, name: string, relay: Relay) {
  const notifications = yield* driver.listen(name)
  // Calls a function for an advisory lock. It is uninterruptible, because an interruption would close the connection.
  const lockQuery = (lockFunction: string, lock: number) =>
    driver.query(`${tag}select ${lockFunction}(${lock}, ${lockKeySql("$1::text")}) as is_done`, [name]).pipe(
      Effect.map(({ rows }) => rows[0]!["is_done"] === true),
      Effect.uninterruptible
    )
  const untilContended = Effect.gen(function* () {
    for (let lastMillis = Number.NEGATIVE_INFINITY; ; lastMillis = performance.now()) {
      const { payload } = yield* Queue.take(notifications)
      relay.wake()
      if (payload === contended && performance.now() - lastMillis < contentionMillis) return
    }
  })
  // A caller that saw no sleeper sends no notification, and may commit later. So the relay polls until all such callers
  // have ended.
  const awaitSilentCallers = Effect.gen(function* () {
    for (let millis = awakePollMillis; ; millis = Math.min(1.25 * millis, maxSilentPollMillis)) {
      const haveEnded = yield* lockQuery("pg_try_advisory_xact_lock", locks.silent)
      relay.wake()
      yield* haveEnded ? Effect.never : Effect.sleep(millis)
    }
  })
  const sleep = Effect.acquireUseRelease(
    lockQuery("pg_try_advisory_lock_shared", locks.sleepers),
    (isHeld) => (isHeld ? Effect.raceFirst(untilContended, awaitSilentCallers) : Effect.void),
    (isHeld) => (isHeld ? Effect.asVoid(lockQuery("pg_advisory_unlock_shared", locks.sleepers)) : Effect.void)
  )
  return yield* Effect.forever(Effect.all([sleep, pollWhileContended(relay), Queue.clear(notifications)]))
}, Effect.scoped)
