/**
 * The procedure that stores a simple batch (`Changes.ts`) with a few statements, however many cells it has. If a request
 * would not be committed at a version of its own, the procedure writes nothing and returns no version.
 *
 * This is the *fast path* of a commit. The constants below are the steps of its body, and `changesSql` at the end joins
 * them. They share the variables that it declares. `head` is the store's row of the view `heads`, as it was before the
 * batch.
 */
import { maxTakenBytes } from "@weft/domain/core/commits/Limits"
import { commitParameters, commitResults, declared, field, isUsersParameter, settingFields } from "../commitCodec.ts"
import { resolveTakenValues, sizeOf } from "../largeValues.ts"
import { findCell, replaceCell } from "../sql/cellsSql.ts"
import { appendToLog, logVariables } from "../sql/logSql.ts"
import { epochShift, isIntact } from "../sql/openSql.ts"
import { encodedEntries, hasLoggedChange, isForgotten } from "../sql/rangesSql.ts"
import { firstPossibleKey, isUnchangedSince } from "../sql/readSql.ts"
import { beginBatch, endBatch, syncVariables } from "../sql/syncSql.ts"
import { othersTurns } from "../sql/turnsSql.ts"
import { counterValue, isNotCounter, readCounter, reportSum } from "../sql/writesSql.ts"
import { additionFields, assumptions, changeParameters, checkedKeyFields, checkedNumberFields } from "./Changes.ts"
import { rangeKeyFields, rangeNumberFields, takeFields } from "./Takes.ts"

const setting = field("settings", "1", settingFields)
const addition = field("additions", "addition_at", additionFields)
const checkedKey = field("named_keys", "range_at", checkedKeyFields)
const checkedNumber = field("assumed_versions", "range_at", checkedNumberFields)
const rangeKey = field("range_keys", `r * ${rangeKeyFields.length} + 1`, rangeKeyFields)
const onlyRange = field("range_keys", "1", rangeKeyFields)
const rangeNumber = field("range_numbers", `r * ${rangeNumberFields.length} + 1`, rangeNumberFields)
const take = field("takes", `(c.take - 1) * ${takeFields.length} + 1`, takeFields)

/**
 * The placeholder in `cell_rows` for a change that a later change of the batch replaces. No real row has this address.
 */
const supersededRow = "'(0,0)'::tid"

/** Gives up if the store must be opened first, or if a request has a base in the future or in another epoch. */
const checkBases = `
  if not ${isIntact}
    or max_base > head.version or min_base >> ${epochShift} <> head.version >> ${epochShift} then
    return;
  end if;`

/** Gives up if a range that was read has changed. Then removes the ranges from the two arguments that they share. */
const checkRanges = (schema: string): string => `
  first_range := array_position(assumed_versions, ${assumptions.range});
  if first_range is not null then
    for range_at in first_range .. cardinality(named_keys) by ${checkedKeyFields.length} loop
      start_key := ${checkedKey.start};
      end_key := ${checkedKey.end};
      expected := ${checkedNumber.version};
      continue when expected = head.version;
      if ${isForgotten("expected")} or expected > head.version then
        is_simple := ${checkedKey.entries} = ${encodedEntries(`
            select key, version from ${schema}.cells where store = head.id and key >= start_key and key < end_key
            order by key limit ${checkedNumber.entryCount} + 1`)};
      else
        is_simple := not ${hasLoggedChange(schema, "expected")};
      end if;
      if is_simple is not true then
        return;
      end if;
    end loop;
    named_keys := named_keys[: first_range - 1];
    assumed_versions := assumed_versions[: first_range - 1];
  end if;`

/** Checks what the process has assumed, and loads the cell before each change. */
const loadCells = (schema: string): string => `
  select array_agg(coalesce(c.version, 0)) filter (where k.request > 0), array_agg(c.value) filter (where k.request > 0),
    array_agg(c.ctid) filter (where k.request > 0), array_agg(head.version + k.request) filter (where k.request > 0),
    bool_and(case k.assumed
      when ${assumptions.nothing} then true when ${assumptions.setBefore} then true
      when ${assumptions.present} then c.version is not null
      else k.assumed = coalesce(c.version, 0) end),
    count(*) filter (where k.request > 0 and c.version is null and k.value is null)
  into old_versions, old_values, cell_rows, change_versions, is_simple, empty_changes
  from (
    select unnest(named_keys) as key, unnest(assumed_versions) as assumed, unnest(change_requests) as request,
      unnest(new_values) as value
  ) k left join lateral ${findCell(schema, "version, value, ctid", "k.key")} c on true;
  if not is_simple then
    return;
  end if;
  change_keys := named_keys[: cardinality(change_requests)];`

/** Gives up if the batch obeys turns, and another client has the turn on one of its keys. */
const checkTurns = (schema: string): string => `
  if turn_client is not null then
    if exists (select from ${othersTurns(schema)} and t.keys && change_keys) then
      return;
    end if;
  end if;`

/**
 * Fills in the changes of counters, and of keys that are set again. Gives up if a cell is not a counter, or a sum is too
 * large. `commit_batch` then refuses that request.
 */
const addToCounters = `
  for addition_at in 1 .. cardinality(additions) by ${additionFields.length} loop
    change := ${addition.change};
    previous := ${addition.previous};
    -- The new value of a counter was still null when loadCells ran, so it has counted an absent one as an empty change.
    if old_values[change] is null and new_values[change] is null then
      empty_changes := empty_changes - 1;
    end if;
    -- If the batch has changed this key before, go on from that change. Only the last change is written to the table.
    if previous > 0 then
      counter := counters[previous];
      change_keys[change] := change_keys[previous];
      old_versions[change] := change_versions[previous];
      old_values[change] := new_values[previous];
      cell_rows[change] := cell_rows[previous];
      cell_rows[previous] := ${supersededRow};
      continue when new_values[change] is not null;
    elsif ${isNotCounter("old_values[change]")} then
      return;
    else${readCounter("old_values[change]")}
    end if;
    counters[change] := counter + ${addition.delta};
    if abs(counters[change]) > ${Number.MAX_SAFE_INTEGER} then
      return;
    end if;
    new_values[change] := ${counterValue("counters[change]")};
    if ${addition.isAdd} = 1 then${reportSum("change_requests[change]", "counters[change]")}
    end if;
  end loop;`

/** The cells that the takes find, in the order of the takes. */
const takenCells = (schema: string): string => `
      select c.key, c.version, c.value, c.ctid, ${take.request} as request, ${take.write} as write,
        ${rangeKey.to} || substr(c.key, length(${rangeKey.start}) + 1) || take_suffixes[c.take] as target
      from generate_series(0, cardinality(range_keys) / ${rangeKeyFields.length} - 1) r, lateral (
        select f.*, width_bucket(${rangeNumber.offset} + row_number() over (order by f.key rows unbounded preceding), take_positions) as take
        from (
          select key, version, value, ctid from ${schema}.cells
          where store = head.id and key < ${rangeKey.end}
            and key >= ${firstPossibleKey(schema, rangeKey.start, rangeKey.front, rangeNumber.frontVersion)}
          order by key limit ${rangeNumber.limit}
        ) f
      ) c order by c.take, c.key`

/**
 * If the batch takes from only one range, and the process has seen that range empty, this checks in the log that it is
 * still empty. That is much faster than the statement in `takeCells`, which can then be skipped. The case is common:
 * each `add` of a job tries to take an idle worker, and finds none while there is a backlog.
 */
const confirmEmpty = (schema: string): string => `
  if empty_at between 0 and head.version - 1 and cardinality(range_keys) = ${rangeKeyFields.length} then
    if ${isUnchangedSince(schema, "empty_at", onlyRange.start, onlyRange.end)} then
      empty_at := head.version;
    end if;
  end if;`

/**
 * Adds the changes of the takes. Gives up if a take would overwrite a cell or may reach a limit, and leaves these cases
 * to `commit_batch`. The targets are checked with `count` and not with `exists`, for which PostgreSQL could choose a
 * plan that reads the whole store.
 */
const takeCells = (schema: string): string => `${confirmEmpty(schema)}
  if empty_at <> head.version then
    select array_agg(t.request), array_agg(t.write), array_agg(coalesce(t.target, t.key)), array_agg(t.value),
      change_keys || array_agg(t.key) || array_agg(t.target) filter (where t.target is not null),
      change_versions || array_agg(head.version + t.request) || array_agg(head.version + t.request) filter (where t.target is not null),
      old_versions || array_agg(t.version) || array_agg(0::bigint) filter (where t.target is not null),
      old_values || array_agg(t.value) || array_agg(null::bytea) filter (where t.target is not null),
      new_values || array_agg(null::bytea) || array_agg(t.value) filter (where t.target is not null),
      cell_rows || array_agg(t.ctid) || array_agg(null::tid) filter (where t.target is not null),
      max(length(coalesce(t.target, t.key))) <= ${setting.keyBytes}
        and sum(length(coalesce(t.target, t.key)) + ${sizeOf("t.value")}) <= ${maxTakenBytes}
        and count((select 1 from ${schema}.cells where store = head.id and key = t.target)) = 0
    into taken_requests, taken_writes, taken_keys, taken_values,
      change_keys, change_versions, old_versions, old_values, new_values, cell_rows, is_simple
    from (${takenCells(schema)}
    ) t;
    if taken_keys is not null and not is_simple then
      return;
    end if;
  end if;`

/**
 * Sorts the changes and drops the empty ones. The log must have them in the order of their commits, and no deletion of
 * an absent key.
 */
const sortChanges = `
  if empty_changes > 0 or (taken_keys is not null and cardinality(commit_sequences) > 1) then
    select array_agg(c.key), array_agg(c.version), array_agg(c.old_version), array_agg(c.old_value), array_agg(c.new_value),
      array_agg(c.address), count(distinct c.version) = cardinality(commit_sequences)
    into change_keys, change_versions, old_versions, old_values, new_values, cell_rows, is_simple
    from (
      select * from unnest(change_keys, change_versions, old_versions, old_values, new_values, cell_rows)
        u(key, version, old_version, old_value, new_value, address)
      where u.old_version > 0 or u.new_value is not null order by u.version
    ) c;
    if not is_simple then
      return;
    end if;
  end if;`

/**
 * Records the outcomes in the row of the client. This is the last check, and the first write. It gives up if the client
 * is unknown, or may have sent one of these ids before. An id below the highest known one is not refused for that
 * alone, because the ids of `PostgresTx` arrive in any order.
 */
const saveClient = (schema: string): string => `
  current_version := head.version + cardinality(commit_sequences);
  select *, ctid as address into client from ${schema}.clients
  where store = head.id and name = client_name order by revision desc limit 1;
  if ((commit_sequences[1] > all (client.sequences) or not client.sequences && commit_sequences)
    and commit_sequences[1] >= client.sequence_watermark and min_base >= head.version_watermark) is not true
  then
    return;
  end if;
  if resolved_below <= any (client.sequences) then
    select array_agg(o.sequence), array_agg(o.outcome) into kept_sequences, kept_outcomes
    from (select unnest(client.sequences) as sequence, unnest(client.outcomes) as outcome) o where sequence >= resolved_below;
  end if;
  -- An outcome is stored as the version of its commit plus 1. So the new ones begin at head.version + 2.
  update ${schema}.clients
  set revision = revision + 1, used_at = clock_timestamp(), sequence_watermark = greatest(sequence_watermark, resolved_below),
    version_watermark = current_version, sequences = kept_sequences || commit_sequences,
    outcomes = kept_outcomes || array(select generate_series(head.version + 2, current_version + 1))
  where ctid = client.address;`

const saveChanges = (schema: string): string => `
  if array_position(new_values, null) is not null then
    delete from ${schema}.cells where ctid = any (array(
      select c.address from (select unnest(cell_rows) as address, unnest(new_values) as value) c where c.value is null
    ));
  end if;
  if 0 < any (old_versions) then
    update ${schema}.cells t set ${replaceCell("c.version::bigint", "c.value")}
    from (select unnest(cell_rows) as address, unnest(change_versions) as version, unnest(new_values) as value) c
    where c.value is not null and c.address <> ${supersededRow} and t.ctid = c.address;
  end if;
  if 0 = any (old_versions) then
    insert into ${schema}.cells
    select head.id, c.key, c.version, c.value, c.version from (
      select unnest(cell_rows) as address, unnest(change_keys) as key, unnest(change_versions) as version, unnest(new_values) as value
    ) c where c.address is null;
  end if;
  commit_clients := array_fill(client_name, array[cardinality(commit_sequences)]);`

const remainingValues = `array(
        select c.value from unnest(new_values, cell_rows) c(value, address) where c.address is distinct from ${supersededRow}
      )`

export const changesSql = (schema: string): string => `
-- Stores a batch whose changes the process has listed. It succeeds only if each request is committed at a version
-- of its own, so it leaves the result replies null. In any other case it writes nothing and returns no version, and the
-- process then calls commit_batch.
create or replace procedure ${schema}.commit_changes(
  ${declared([...commitParameters, ...changeParameters, isUsersParameter], commitResults)}
) language plpgsql as $$
declare${syncVariables(schema)}
  is_simple boolean;
  -- The index in named_keys at which the ranges begin, and the range that is being checked.
  first_range int;
  start_key bytea;
  end_key bytea;
  expected bigint;
  -- The row of the client, and those of its earlier outcomes that the client may still ask for.
  client record;
  kept_sequences bigint[];
  kept_outcomes bigint[];
  -- Columns of the new row of the log. Of the others, new_values is an argument of the procedure, and change_keys and
  -- change_versions are results.
  commit_clients bytea[];
  old_versions bigint[];
  old_values bytea[];${logVariables}
  -- For each change: the address (ctid) of the row of its cell, and the new number if the cell is a counter.
  cell_rows tid[];
  counters bigint[];
  -- How many changes delete a key that is absent already. sortChanges drops these.
  empty_changes int;
  counter bigint;
  change int;
  previous int;
begin${beginBatch(schema)}${checkBases}${checkRanges(schema)}${loadCells(schema)}${checkTurns(schema)}${addToCounters}
  if takes is not null then${takeCells(schema)}
  end if;${sortChanges}${saveClient(schema)}
  ${saveChanges(schema)}${appendToLog(schema, remainingValues)}${resolveTakenValues(schema)}${endBatch(schema)}
end $$;
`
