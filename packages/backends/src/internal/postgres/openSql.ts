/** The SQL that takes the lock of a store, creates or drops the store, and begins an epoch if commits may be lost. */
import { cycleMillis, maxEpoch, maxNumber, numbersPerMilli } from "@weft/domain/core/commits/Version"

/** The SQLSTATEs that the functions raise. */
export const sqlStates = { epochsUsedUp: "WF001", wrongIsolation: "WF002" } as const

/** `version >> epochShift` is the epoch of a version. */
export const epochShift = Math.log2(maxNumber + 1)

/**
 * Settings of each function that a process calls. A session keeps its plans, and one that was made while the tables were
 * nearly empty would scan them for ever. So would any plan on a server that has turned off the methods that they need.
 */
export const planSettings = `set enable_seqscan = off set enable_bitmapscan = off
set enable_indexscan = on set enable_tidscan = on set enable_nestloop = on
set plan_cache_mode = force_generic_plan set jit = off`

/** A batch waits only so long for the lock of its store. The process then sends it again. */
export const commitSettings = `${planSettings} set lock_timeout = '5s'`

/** Whether the store `head` lacks the version `seen`: it is ahead, or from an earlier beginning of the same epoch. */
const lacksSeen = `(seen > head.version
    or (seen < head.epoch_start and seen >> ${epochShift} = head.epoch_start >> ${epochShift}))`

/** Whether the store `head` exists, and has lost nothing. Otherwise `open_store` has work to do. */
export const isIntact = `(head.is_marked and not ${lacksSeen}) is true`

/** A snapshot from before the lock would hide the last commits. */
const requireReadCommitted = `if current_setting('transaction_isolation') <> 'read committed' then
    raise 'This function of Weft needs the isolation level READ COMMITTED' using errcode = '${sqlStates.wrongIsolation}';
  end if;`

const takeLock = (schema: string): string =>
  `perform pg_advisory_xact_lock('${schema}.stores'::regclass::int, hashtext(namespace));`

export const openSql = (schema: string): string => `
-- Changes with a promotion, a point-in-time recovery, or a move into other tables.
create or replace function ${schema}.timeline() returns text language plpgsql as $$
declare
  tables text := '${schema}.stores'::regclass::oid;
begin
  return tables || '/' || left(pg_walfile_name(pg_current_wal_lsn()), 8);
exception when insufficient_privilege or feature_not_supported or object_not_in_prerequisite_state then
  -- Some hosted services don't show their write-ahead log.
  return tables;
end $$;

-- Takes the lock of a store until the transaction ends, and returns its head. "seen" is the highest version that the
-- caller knows, or -1.
create or replace function ${schema}.open_store(namespace text, seen bigint, restart_epochs bigint)
returns ${schema}.heads language plpgsql as $$
declare
  head ${schema}.heads;
  first_version bigint;
  is_restart boolean;
begin
  ${requireReadCommitted}
  -- Otherwise a crash loses acknowledged commits. A SET clause of the function would end before the commit.
  if current_setting('synchronous_commit') = 'off' then
    perform set_config('synchronous_commit', 'on', true);
  end if;
  ${takeLock(schema)}
  select * into head from ${schema}.heads where name = namespace;
  if ${isIntact} then
    return head;
  end if;

  -- As Version.nextEpoch. A new store takes its number from the clock, too: the server may have lost an earlier one.
  first_version := (extract(epoch from clock_timestamp()) * 1000)::bigint % ${cycleMillis} * ${numbersPerMilli};
  if greatest(seen, head.version) >= 0 then
    first_version := first_version + (((greatest(seen, head.version) >> ${epochShift}) + 1) << ${epochShift});
  end if;
  -- Only the mark is gone. A crash or the sleep of a hosted database does that, and loses nothing. But so does the start
  -- of a base backup. So it begins an epoch, unless that happens so often that the epochs would run out.
  is_restart := head.is_marked is null and not ${lacksSeen} and head.timeline = ${schema}.timeline();
  if is_restart and greatest(head.restarts_until, now()) >= now() + restart_epochs * interval '1 week' then
    null;
  elsif first_version >> ${epochShift} > ${maxEpoch} then
    raise 'All epochs of the store are used up' using errcode = '${sqlStates.epochsUsedUp}';
  elsif head.id is null then
    insert into ${schema}.stores (name, epoch_start, log_start, timeline)
    values (namespace, first_version, first_version, ${schema}.timeline()) returning id into head.id;
  else
    delete from ${schema}.log where store = head.id;
    update ${schema}.stores
    set epoch_start = first_version, log_start = first_version, timeline = ${schema}.timeline(),
      restarts_until = case when is_restart then greatest(restarts_until, now()) + interval '1 week' else restarts_until end
    where id = head.id;
  end if;
  delete from ${schema}.marks where store = head.id;
  insert into ${schema}.marks (store) values (head.id);
  -- Within a savepoint, this is not the id of the whole transaction.
  update ${schema}.marks set written_by = xmin where store = head.id;
  select * into head from ${schema}.heads where name = namespace;
  return head;
end $$;
`

export const dropSql = (schema: string): string => `
-- For operators: deletes a store with all its data. Returns whether there was one.
create or replace function ${schema}.drop_store(namespace text) returns boolean language plpgsql as $$
declare
  dropped int;
begin
  ${requireReadCommitted}
  ${takeLock(schema)}
  delete from ${schema}.stores where name = namespace returning id into dropped;
${["cells", "log", "clients", "marks"].map((table) => `  delete from ${schema}.${table} where store = dropped;`).join("\n")}
  return dropped is not null;
end $$;
`
