/** The SQL that appends the row of a batch to the log, and trims the log. Both functions that commit end with it. */
import { field, settingFields } from "./commitCodec.ts"

const setting = field("settings", "1", settingFields)

/** Estimated bytes of a change in the log, besides its key and values. */
const changeBytes = 36

/** Runs once in a sixteenth of each limit, so that few batches pay for it. The last row always stays. */
const trimLog = (schema: string): string => `
    if current_version / (${setting.recentCommits} / 16 + 1) > head.version / (${setting.recentCommits} / 16 + 1)
      or (head.total_bytes + log_bytes) / (${setting.recentBytes} / 16 + 1) > head.total_bytes / (${setting.recentBytes} / 16 + 1)
    then
      with trimmed as (
        delete from ${schema}.log
        where store = head.id and version > head.log_start and version < (
          select l.version from ${schema}.log l
          where l.store = head.id and l.version > greatest(head.log_start, current_version - ${setting.recentCommits})
            and l.total_bytes > head.total_bytes + log_bytes - ${setting.recentBytes}
          order by l.version limit 1
        )
        returning version
      )
      update ${schema}.stores set log_start = t.version from (select max(version) as version from trimmed) t
      where id = head.id and t.version is not null;
    end if;`

/** Needs a variable for each column, and `log_bytes`. */
export const appendToLog = (schema: string): string => `
    log_bytes := cardinality(change_keys) * ${changeBytes} + pg_column_size(change_keys)::bigint
      + pg_column_size(old_values) + pg_column_size(new_values);
    insert into ${schema}.log values (
      head.id, current_version, head.total_bytes + log_bytes, commit_clients, commit_sequences, commit_times,
      change_keys, change_versions, old_versions, old_values, new_values
    );${trimLog(schema)}`
