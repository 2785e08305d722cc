/**
 * The SQL function that stores the changes of a simple batch, which the process has worked out (`Changes.ts`). It only
 * checks what the process has assumed. If that does not hold, it writes nothing and returns no version.
 */
import { field, settingFields } from "../commitCodec.ts"
import { appendToLog } from "../logSql.ts"
import { commitSettings } from "../openSql.ts"
import { loadMissedKeys } from "../readSql.ts"
import { counterValue, isNoCounter, loadCells, readCounter } from "../writesSql.ts"
import { additionFields, changeParameters, maxCounter } from "./Changes.ts"

const setting = field("settings", "1", settingFields)
const addition = field("additions", "addition_at", additionFields)

/** `assumed_keys` has a key for each of `assumed_versions`, then the counters, then the start and end of each range. */
const lastChecked = "cardinality(assumed_versions)"
const lastCounter = `${lastChecked} + counter_count`

/** The commits that the process has missed must have left its ranges empty. Its changes then come after them. */
const checkMissed = (schema: string): string => `
  if cached <> head.version then
    if cached not between head.epoch_start and head.version then
      return;
    end if;${loadMissedKeys(schema)}
    for range_at in ${lastCounter} + 1 .. cardinality(assumed_keys) by 2 loop
      if all_missed_keys is null
        or exists (select from unnest(all_missed_keys) k where k >= assumed_keys[range_at] and k < assumed_keys[range_at + 1])
      then
        return;
      end if;
    end loop;
    change_versions := array(select v + head.version - cached from unnest(change_versions) v);
  end if;`

/** The missed keys would tell this without a lookup. But after a restore that nobody has noticed, only the cells do. */
const checkVersions = (schema: string): string => `
  if exists (
    select from generate_series(1, ${lastChecked}) i
    where assumed_versions[i] <> coalesce((select version from ${schema}.cells where store = head.id and key = assumed_keys[i]), 0)
  ) then
    return;
  end if;`

/** Fills in the changes of counters. `commit_batch` decides about a sum that may be refused. */
const addToCounters = (schema: string): string => `
  if counter_count > 0 then${loadCells(schema, `unnest(assumed_keys[${lastChecked} + 1 : ${lastCounter}]) k(key)`, "cell")}
    for slot in 1 .. cardinality(cell_versions) loop
      if ${isNoCounter} then
        return;
      end if;${readCounter}
      if abs(counter) >= ${maxCounter} then
        return;
      end if;
      counters[slot] := counter;
    end loop;
    for addition_at in 1 .. cardinality(additions) by ${additionFields.length} loop
      change := ${addition.change};
      slot := ${addition.counter};
      old_versions[change] := cell_versions[slot];
      old_values[change] := cell_values[slot];
      cell_versions[slot] := change_versions[change];
      cell_values[slot] := ${counterValue(`counters[slot] + ${addition.sum}`)};
      new_values[change] := cell_values[slot];
    end loop;
  end if;`

/**
 * The last check, and the first write. A client that is unknown, or may have sent these ids before, fails it. The ids of
 * `PostgresTx` arrive in any order.
 */
const saveClient = (schema: string): string => `
  current_version := head.version + cardinality(commit_sequences);
  with replaced as (
    delete from ${schema}.clients
    where ctid = (
        select ctid from ${schema}.clients where store = head.id and name = client_name order by revision desc limit 1
      )
      and (commit_sequences[1] > all (sequences) or not sequences && commit_sequences)
      and commit_sequences[1] >= sequence_watermark and min_base >= head.version_watermark
    returning *
  )
  insert into ${schema}.clients
  select head.id, client_name, revision + 1, clock_timestamp(), greatest(sequence_watermark, resolved_below),
    first_sequence, current_version, kept.sequences || commit_sequences,
    kept.outcomes || array(select generate_series(head.version + 2, current_version + 1))
  from replaced r, lateral (
    select array_agg(sequence) as sequences, array_agg(outcome) as outcomes
    from (select unnest(r.sequences) as sequence, unnest(r.outcomes) as outcome) o where sequence >= resolved_below
  ) kept;
  if not found then
    return;
  end if;`

/** A counter that the batch has changed twice has an old version, but may have no row. */
const saveChanges = (schema: string): string => `
  if array_position(new_values, null) is not null then
    delete from ${schema}.cells where ctid = any (array(
      select (select ctid from ${schema}.cells where store = head.id and key = change_keys[c])
      from unnest(last_changes) c where new_values[c] is null
    ));
  end if;
  if 0 < any (old_versions) then
    insert into ${schema}.cells
    select head.id, change_keys[c], change_versions[c], new_values[c] from unnest(last_changes) c
    where old_versions[c] > 0 and new_values[c] is not null
    on conflict (store, key) do update set version = excluded.version, value = excluded.value;
  end if;
  if 0 = any (old_versions) then
    insert into ${schema}.cells
    select head.id, change_keys[c], change_versions[c], new_values[c] from unnest(last_changes) c where old_versions[c] = 0;
  end if;
  commit_clients := array_fill(client_name, array[cardinality(commit_sequences)]);`

export const changesSql = (schema: string): string => `
-- Stores changes that a process has worked out at the version "cached", if what it has assumed still holds. Otherwise it
-- returns no version, and the process calls commit_batch. The "change", "old" and "new" arrays are those of the log.
create or replace function ${schema}.commit_changes(
  namespace text, seen bigint, cached bigint, cached_channels bytea[], settings bigint[],
  ${changeParameters.map(([name, type]) => `${name} ${type}`).join(",\n  ")},
  out store_version float8, out missed_keys bytea[], out missed_versions float8[]
) language plpgsql ${commitSettings} as $$
declare
  all_missed_keys bytea[];
  head ${schema}.heads := ${schema}.open_store(namespace, seen, ${setting.restartEpochs});
  current_version bigint;
  commit_clients bytea[];
  log_bytes bigint;
  -- By slot, as in commit_batch: the cells of the counters, and their numbers before the batch.
  cell_versions bigint[];
  cell_values bytea[];
  cell_rows tid[];
  counters bigint[];
  counter bigint;
  slot int;
  change int;
begin${checkMissed(schema)}${checkVersions(schema)}${addToCounters(schema)}${saveClient(schema)}${saveChanges(schema)}${appendToLog(schema)}
  store_version := current_version;
end $$;
`
