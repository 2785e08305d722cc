/**
 * The SQL that appends the row of a batch to the log of a PostgreSQL store, and trims the log. Both procedures that
 * commit end with it (`commitSql.ts`, `changesSql.ts`). `head` is the store's row of the view `heads`, as it was before
 * the batch.
 *
 * A batch either keeps the lock of the store during its sync (`keeps_lock`), or frees it early and then writes a
 * *receipt*, a row that proves it durable (`syncSql.ts`).
 */
import * as LogAge from "@weft/domain/core/commits/LogAge"
import { field, settingFields } from "../commitCodec.ts"
import { deleteLargeValues, saveLargeValues } from "../largeValues.ts"
import { tagSql } from "../tags.ts"
import { trimReceipts, waitsSince } from "./receiptsSql.ts"

const setting = field("settings", "1", settingFields)

/** Estimated bytes of a change in the log, besides its key and values. */
const changeBytes = 36

/**
 * Returns a condition that holds each time the log has grown by `1 / parts` of its limit, in commits or in bytes. It
 * triggers periodic work without a stored counter.
 */
const crossesBoundary = (parts: number, maxCommits: string): string => {
  const [commits, bytes] = [maxCommits, setting.recentBytes].map((limit) => `(${limit} / ${parts} + 1)`)
  return `current_version / ${commits} > head.version / ${commits}
      or (head.total_bytes + log_bytes) / ${bytes} > head.total_bytes / ${bytes}`
}

/**
 * Whether no other process is likely to want the lock during the sync of this batch. A receipt would then only cost time: a
 * second transaction, and after a pause a second sync, because an asynchronous commit wakes the WAL writer.
 */
const isUncontended = `head.durable = head.version
      and (head.writer = pg_backend_pid() or head.written < statement_timestamp() - interval '200 milliseconds')`

/** The column `durable` of the new row: the highest version that is known to be durable once that row is visible. */
const durableOnceVisible = "case when keeps_lock then current_version else head.durable end"

const nowMillis = "commit_times[cardinality(commit_times)]"

/** Sets `old_up_to` to the version up to which this batch truncates the log by age, if it does (`LogAge.ts`). */
const findOldRows = (schema: string): string => `
    if ${setting.recentMillis} < ${LogAge.unlimited} and current_version - head.log_start >= ${LogAge.minCommits + LogAge.stepCommits} then
      select step.version into old_up_to from (
        select l.version from ${schema}.log l
        where l.store = head.id and l.version >= head.log_start + ${LogAge.stepCommits} order by l.version limit 1
      ) step
      where current_version - step.version >= ${LogAge.minCommits} and (
        select l.times[cardinality(l.times)] from ${schema}.log l
        where l.store = head.id and l.version >= step.version + ${LogAge.marginCommits} order by l.version limit 1
      ) not between ${nowMillis} - ${setting.recentMillis} and ${nowMillis} + ${setting.recentMillis};
    end if;`

/**
 * Deletes the oldest rows of the log. So that few batches pay for it, it runs only if some rows are too old, or if the
 * log has grown by a sixteenth of `recentCommits` or `recentBytes`. It keeps the last row, and the rows that are not
 * durable yet, because readers need their old values. A large batch evicts only commits that were already reported as
 * expiring (`Progress.expiring`).
 */
const trimLog = (schema: string): string => `${findOldRows(schema)}
    if old_up_to is not null or ${crossesBoundary(16, setting.recentCommits)} then${trimReceipts(schema)}
      with trimmed as (
        delete from ${schema}.log
        where store = head.id and version > head.log_start and version <= ${durableOnceVisible} and version < (
          select l.version from ${schema}.log l
          where l.store = head.id and l.version > greatest(head.log_start, old_up_to, current_version - ${setting.recentCommits})
            and l.total_bytes > head.total_bytes + least(log_bytes, ${setting.recentBytes} / 4) - ${setting.recentBytes}
          order by l.version limit 1
        )
        returning version, freed
      ), released as (
        ${deleteLargeValues(schema, "select unnest(freed) from trimmed")}
      )
      update ${schema}.stores set log_start = t.version from (select max(version) as version from trimmed) t
      where id = head.id and t.version is not null;
    end if;`

/**
 * A process whose channels have no commits gets no notifications, but must still read the log before it is trimmed
 * beyond the process's position. So all listeners are notified whenever the log has grown by a quarter of a limit. Only
 * a few commits pay for a `NOTIFY` of their own.
 */
export const notifyListeners = (schema: string): string => `
    if ${crossesBoundary(4, setting.certainCommits)} then
      perform pg_notify('${schema.slice(1, -1)}', ${tagSql("namespace")} || ':' || current_version);
    end if;`

export const logVariables = `
  freed_references bytea[];
  freed_bytes bigint;
  log_bytes bigint;
  old_up_to bigint;`

/**
 * Appends the batch's row to the log, and trims the log. Needs `logVariables`, and a variable for each further column.
 * `remaining` has the values of the changed cells after the batch. A large value counts for the row that frees it,
 * because only the log keeps it from then on.
 */
export const appendToLog = (schema: string, remaining: string): string => `${saveLargeValues(schema, remaining)}
    log_bytes := cardinality(change_keys) * ${changeBytes} + pg_column_size(change_keys)::bigint
      + pg_column_size(old_values) + pg_column_size(new_values) + coalesce(freed_bytes, 0);
    keeps_lock := keeps_lock or ${isUncontended};
    insert into ${schema}.log values (
      head.id, current_version, ${durableOnceVisible},
      head.total_bytes + log_bytes, commit_clients, commit_sequences, commit_times,
      change_keys, change_versions, old_versions, old_values, new_values, freed_references,
      ${waitsSince}
    );${trimLog(schema)}`
