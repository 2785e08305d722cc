/** The SQL that takes the lock of a store, creates or drops the store, and begins an epoch if commits may be lost. */
import { cycleMillis, maxEpoch, maxNumber, numbersPerMilli } from "@weft/domain/core/commits/Version"
import { deleteLargeValues, largeStoreOf, unusedReferences } from "./largeValues.ts"
import { readSettings } from "./planSql.ts"
import { receiptStoreOf } from "./receiptsSql.ts"

/** The SQLSTATEs that the functions raise. */
export const sqlStates = {
  epochsUsedUp: "WF001",
  wrongIsolation: "WF002",
  subscriber: "WF003",
  incomplete: "WF004",
  restoring: "WF005",
  noReceipt: "WF006"
} as const

/** `version >> epochShift` is the epoch of a version. */
export const epochShift = Math.log2(maxNumber + 1)

/** Whether the store `head` lacks the version `seen`: it is ahead, or from an earlier beginning of the same epoch. */
const lacksSeen = `(seen > head.version
    or (seen < head.epoch_start and seen >> ${epochShift} = head.epoch_start >> ${epochShift}))`

/** Whether the tables show no loss in the store `head`. */
export const isWhole = "head.is_marked and head.has_log and head.has_cells"

/** Whether the store `head` exists, and has lost nothing. Otherwise `open_store` has work to do. */
export const isIntact = `(${isWhole} and not ${lacksSeen}) is true`

/** A snapshot from before the lock would hide the last commits. */
export const requireReadCommitted = `if current_setting('transaction_isolation') <> 'read committed' then
    raise 'This function of Weft needs the isolation level READ COMMITTED' using errcode = '${sqlStates.wrongIsolation}';
  end if;`

/** Makes the commit of this transaction wait for the disk and the synchronous standbys. Readers in all processes rely on that. */
export const requireSync = `case when current_setting('synchronous_commit') in ('off', 'local')
    then set_config('synchronous_commit', 'on', true) end`

export const takeLock = (schema: string): string =>
  `pg_advisory_xact_lock('${schema}.stores'::regclass::int, hashtext(namespace))`

/** Finds the witness of a store in the table `cells`. */
export const witnessOf = (name: string): string => `store = 0 and key = convert_to(${name}, 'UTF8')`

/** The tables that have rows of each store, besides `stores`. */
const storeTables = ["cells", "log", "clients", "marks"]

/** Refuses to create a store or to begin an epoch while PostgreSQL fills the tables, or if they don't belong together. */
const requireOwnTables = (schema: string): string => {
  const tables = ["stores", ...storeTables].map((table) => `'${schema}.${table}'::regclass`)
  return `if exists (select from pg_subscription_rel where srrelid in (${tables.join(", ")})) then
    raise 'a subscription of logical replication fills its tables' using errcode = '${sqlStates.subscriber}';
  end if;
  -- A restore adds the primary key of a table after its rows.
  if (select count(*) from pg_index where indisprimary and indrelid in (${tables.join(", ")})) < ${tables.length} then
    raise 'a table has no primary key' using errcode = '${sqlStates.restoring}';
  end if;
  if not head.has_cells then
    raise 'the table "stores" has the store, but "cells" was emptied or replaced' using errcode = '${sqlStates.incomplete}';
  elsif head.id is null and exists (select from ${schema}.cells where ${witnessOf("namespace")}) then
    raise 'the table "cells" has the store, but "stores" does not' using errcode = '${sqlStates.incomplete}';
  end if;`
}

/**
 * Replaces the log and the witness of the store `head` by those of the epoch that begins at `first_version`. If the log was
 * emptied, only the cells can tell which large values it has kept.
 */
const startEpoch = (schema: string): string => `if head.has_log then
      with dropped as (delete from ${schema}.log where store = head.id returning freed)
      ${deleteLargeValues(schema, "select unnest(freed) from dropped")};
    else
      ${deleteLargeValues(schema, unusedReferences(schema))};
    end if;
    delete from ${schema}.cells where store = ${receiptStoreOf("head.id")};
    insert into ${schema}.log
    values (head.id, first_version, first_version, 0, '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}');
    insert into ${schema}.cells values (0, convert_to(namespace, 'UTF8'), first_version, convert_to(head.id::text, 'UTF8'))
    on conflict (store, key, generation) do update set version = excluded.version;
    update ${schema}.stores
    set epoch_start = first_version, log_start = first_version, timeline = ${schema}.timeline(namespace),
      restarts_until = case when is_restart then greatest(restarts_until, now()) + interval '1 week' else restarts_until end
    where id = head.id;`

const seenBeforeStart = (schema: string): string => `
-- For a process that has seen a version at a time before the server has started. The server may be an old copy, where
-- others have since made other commits under the same versions. Returns "seen" if the store has the commit that the
-- process has seen. Otherwise it returns the last version of that epoch, which the store lacks.
create or replace function ${schema}.seen_before_start(namespace text, seen bigint, seen_seconds float8)
returns bigint language sql ${readSettings} as $$
  select case when exists (
    select from ${schema}.stores s where s.name = namespace and seen > s.log_start and coalesce((
      select date_part('epoch', written) > seen_seconds from ${schema}.log
      where store = s.id and version >= seen order by version limit 1
    ), true)
  ) then seen | ${maxNumber} else seen end
$$;`

export const openSql = (schema: string): string => `
-- Changes with a promotion, a point-in-time recovery, a copy of the database, or a copy of the rows of a store.
create or replace function ${schema}.timeline(namespace text) returns text language plpgsql as $$
declare
  place text := (select oid from pg_database where datname = current_database())
    || (select '/' || tableoid || '/' || xmin from ${schema}.cells where ${witnessOf("namespace")});
begin
  return place || '/' || left(pg_walfile_name(pg_current_wal_lsn()), 8);
exception when insufficient_privilege or feature_not_supported or object_not_in_prerequisite_state then
  -- Some hosted services don't show their write-ahead log.
  return place;
end $$;
${seenBeforeStart(schema)}

-- Takes the lock of a store until the transaction ends, and returns its head. "seen" is the highest version that the
-- caller knows, or -1. A new epoch is visible without a receipt, so the caller must commit synchronously.
create or replace function ${schema}.open_store(namespace text, seen bigint, restart_epochs bigint)
returns ${schema}.heads language plpgsql as $$
declare
  head ${schema}.heads;
  first_version bigint;
  is_restart boolean;
begin
  ${requireReadCommitted}
  perform ${takeLock(schema)};
  select * into head from ${schema}.heads where name = namespace;
  if ${isIntact} then
    return head;
  end if;

  ${requireOwnTables(schema)}

  -- As Version.nextEpoch. A new store takes its number from the clock, too: the server may have lost an earlier one.
  first_version := (extract(epoch from clock_timestamp()) * 1000)::bigint % ${cycleMillis} * ${numbersPerMilli};
  if greatest(seen, head.version) >= 0 then
    first_version := first_version + (((greatest(seen, head.version) >> ${epochShift}) + 1) << ${epochShift});
  end if;
  -- Only the mark is gone. A crash or the sleep of a hosted database does that, and loses nothing. But so does the start
  -- of a base backup. So it begins an epoch, unless that happens so often that the epochs would run out.
  is_restart := head.is_marked is null and head.has_log and not ${lacksSeen}
    and head.timeline = ${schema}.timeline(namespace);
  if is_restart and greatest(head.restarts_until, now()) >= now() + restart_epochs * interval '1 week' then
    first_version := head.epoch_start;
  elsif first_version >> ${epochShift} > ${maxEpoch} then
    raise 'All epochs of the store are used up' using errcode = '${sqlStates.epochsUsedUp}';
  else
    while head.id is null loop
      insert into ${schema}.stores (id, name, epoch_start, log_start)
      values (hashtext(gen_random_uuid()::text) | 3, namespace, first_version, first_version)
      on conflict (id) do nothing returning id into head.id;
    end loop;
    ${startEpoch(schema)}
  end if;
  delete from ${schema}.marks where store = head.id;
  insert into ${schema}.marks select head.id, first_version, oid, xmin from pg_database where datname = current_database();
  -- Within a savepoint, xmin is not the id of the whole transaction.
  update ${schema}.marks set written_in = tableoid, written_by = xmin where store = head.id;
  select * into head from ${schema}.heads where name = namespace;
  return head;
end $$;
`

export const dropSql = (schema: string): string => `
-- For operators: deletes a store with all its data. Returns whether there was one.
create or replace function ${schema}.drop_store(namespace text) returns boolean language plpgsql as $$
declare
  dropped int;
  witnessed int;
begin
  ${requireReadCommitted}
  perform ${takeLock(schema)};
  delete from ${schema}.stores where name = namespace returning id into dropped;
  delete from ${schema}.cells where ${witnessOf("namespace")} returning convert_from(value, 'UTF8')::int into witnessed;
${storeTables.map((table) => `  delete from ${schema}.${table} where store in (dropped, witnessed);`).join("\n")}
  delete from ${schema}.cells where store in (${largeStoreOf("dropped")}, ${largeStoreOf("witnessed")});
  delete from ${schema}.cells where store in (${receiptStoreOf("dropped")}, ${receiptStoreOf("witnessed")});
  return coalesce(dropped, witnessed) is not null;
end $$;
`
