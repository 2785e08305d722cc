/**
 * The SQL function that validates and applies a batch of requests in one call. It repeats the rules of
 * `core/commits/Apply.ts`, and `writesSql.ts` those of `Plan.ts`. The laws of the contract compare them.
 *
 * A statement that touches a table costs as much as a hundred that don't. So the function loads the cells of the batch
 * into arrays, works on these, and stores the result at the end. The index of a key in these arrays is its *slot*. A
 * function that changes an array of its caller would copy it, so the parts below are strings, and not functions.
 *
 * `commitCodec.ts` writes the requests as a list of numbers, the *program*. It refers to keys by their slots, and to all
 * other bytes by their index in `blobs`.
 */
import { field, rangeFields, readFields, replyKinds, requestFields, settingFields } from "./commitCodec.ts"
import { appendToLog } from "./logSql.ts"
import { commitSettings, epochShift } from "./openSql.ts"
import { loadMissedKeys } from "./readSql.ts"
import { applyWrites, checkUntouched, loadCells, slotsInRange, writeVariables } from "./writesSql.ts"

const request = field("program", "request_at", requestFields)
const read = field("program", "read_at", readFields)
const range = field("program", "cursor_at", rangeFields)
const setting = field("settings", "1", settingFields)

const variables = (schema: string): string => `
  head ${schema}.heads := ${schema}.open_store(namespace, seen, ${setting.restartEpochs});
  current_version bigint := head.version;
  -- By slot, beside "keys": the cells as the requests so far have left them. An absent one has 0 and null.
  cell_versions bigint[];
  cell_values bytea[];
  -- Where the table has each cell, or null. No row moves while this transaction has the lock and uses the table.
  cell_rows tid[];
  -- The request: its number from 1 on, and where it begins in the program. "cursor_at" moves through its parts.
  request int := 0;
  request_at int;
  request_client int;
  request_sequence bigint;
  request_base bigint;
  next_request_at int := 1;
  cursor_at int;
  -- By request: the version at which it was committed, or null.
  committed_at bigint[];
  -- The client of the request, and its outcomes. "client_blob" is where "blobs" has its name.
  client ${schema}.clients;
  client_blob int := 0;
  client_sequences bigint[];
  client_outcomes bigint[];
  -- No outcome of the client has a higher sequence.
  max_sequence bigint;
  is_client_used boolean := false;
  outcome bigint;
  -- The checks that have failed, as the reply lists them, and the first request without effect that they depend on.
  conflicts bigint[];
  depends_on int;
  expected bigint;
  is_changed boolean;
  start_key bytea;
  end_key bytea;
  -- The row for the log. "change_keys" and "change_versions" are also results.
  commit_count int := 0;
  commit_clients bytea[];
  commit_sequences bigint[];
  commit_times float8[];
  change_count int := 0;
  change_requests int[];
  change_slots int[];
  old_versions bigint[];
  old_values bytea[];
  new_values bytea[];
  log_bytes bigint;`

/** Replaces the row of the client. */
const saveClient = (schema: string): string => `
      if is_client_used then
        with replaced as (
          delete from ${schema}.clients where store = head.id and name = client.name and revision = client.revision
        )
        insert into ${schema}.clients
        select head.id, blobs[client_blob], coalesce(client.revision, 0) + 1, clock_timestamp(),
          client.sequence_watermark, client.first_sequence, client.version_watermark,
          coalesce(array_agg(o.sequence), '{}'), coalesce(array_agg(o.outcome), '{}')
        from unnest(client_sequences, client_outcomes) o(sequence, outcome) where o.sequence >= client.sequence_watermark;
        if client.revision is null then
          update ${schema}.stores set client_count = client_count + 1 where id = head.id
          returning client_count into head.client_count;
        end if;
      end if;`

/** Rules 2 and 3: answers a request whose id is known, or may have been forgotten. */
const checkId = (schema: string): string => `
    if request_client > 0 then
      if request_client <> client_blob then
        ${saveClient(schema)}
        client_blob := request_client;
        select * into client from ${schema}.clients
        where store = head.id and name = blobs[client_blob] order by revision desc limit 1;
        -- If the table was emptied, a request that is sent again would look new. So all its clients count as forgotten.
        if client.revision is null and head.client_count > 0 then
          update ${schema}.stores set client_count = 0, version_watermark = head.version
          where id = head.id and not exists (select from ${schema}.clients where store = head.id);
          select client_count, version_watermark into head.client_count, head.version_watermark from ${schema}.stores where id = head.id;
        end if;
        client_sequences := client.sequences;
        client_outcomes := client.outcomes;
        max_sequence := case when request_sequence <= any (client_sequences) then ${Number.MAX_SAFE_INTEGER} else request_sequence - 1 end;
        is_client_used := false;
      end if;
      -- Nearly all requests have a new id, and skip the search.
      if request_sequence <= max_sequence or request_sequence < client.sequence_watermark or request_base < head.version_watermark then
        outcome := client_outcomes[array_position(client_sequences, request_sequence)];
        if outcome is not null and request_sequence >= client.sequence_watermark then
          -- The first copy may be visible though no synchronous standby has it. A write makes this reply wait for one.
          is_client_used := true;
          if outcome > 0 then
            committed_at[request] := outcome - 1;
            replies := replies || array[${replyKinds.repeated}, outcome - 1]::float8[];
          else
            replies := replies || array[${replyKinds.conflict}, current_version, 0, 0]::float8[];
          end if;
          continue;
        end if;
        if request_sequence < client.sequence_watermark
          or (request_base < head.version_watermark and (request_sequence < client.first_sequence) is not false)
        then
          replies := replies || array[${replyKinds.tooOld}, current_version]::float8[];
          continue;
        end if;
      end if;
    end if;
    if ${request.isSeal} = 0
      and (request_base > current_version or request_base >> ${epochShift} <> current_version >> ${epochShift})
    then
      replies := replies || array[${replyKinds.tooOld}, current_version]::float8[];
      continue;
    end if;`

/** Rule 5 for keys. */
const checkReads = `
    for read_at in cursor_at .. cursor_at + ${request.reads} * ${readFields.length} - 1 by ${readFields.length} loop
      continue when ${read.after} = 0 and ${read.version} = cell_versions[${read.slot}];
      expected := case
        when ${read.after} = 0 then ${read.version}
        when committed_at[${read.after}] is null then null
        when ${read.version} in (1, -committed_at[${read.after}]) then committed_at[${read.after}]
        else 0 end;
      if expected is null then
        depends_on := least(depends_on, ${read.after});
      elsif expected <> cell_versions[${read.slot}] then
        conflicts := conflicts || array[(read_at - cursor_at) / ${readFields.length} + 1, expected, cell_versions[${read.slot}]];
      end if;
    end loop;
    cursor_at := cursor_at + ${request.reads} * ${readFields.length};`

/**
 * Whether a range has other entries than were read. A range that depends on a request is compared with the store before
 * the batch. The entries are joined as `commitCodec.ts` joins them.
 */
const hasOtherEntries = (schema: string): string => `${range.entries} = 0 or blobs[${range.entries}] <> (
          with own as (select s from (${slotsInRange}) r where ${range.after} = 0)
          select coalesce(string_agg(int4send(length(e.key)) || e.key || float8send(e.version), '' order by e.key), '')
          from (
            (select key, version from ${schema}.cells
              where store = head.id and key >= start_key and key < end_key and key not in (select keys[s] from own)
              order by key limit ${range.entryCount} + 1)
            union all
            select keys[s], cell_versions[s] from own where cell_versions[s] > 0
          ) e
        )`

/** Rule 5 for ranges. */
const checkRanges = (schema: string): string => `
    for i in 1 .. ${request.ranges} loop
      start_key := blobs[${range.start}];
      end_key := blobs[${range.end}];
      -- First the store before the batch. The changes of the batch after the version "expected" remain to be checked.
      expected := ${range.version};
      if expected < greatest(head.log_start, head.version - ${setting.recentCommits})
        or expected > (case when ${range.after} = 0 then current_version else head.version end)
      then
        is_changed := ${hasOtherEntries(schema)};
        expected := current_version;
      elsif expected < head.version then
        is_changed := exists (
          select from (
            select unnest(l.keys) as key, unnest(l.versions) as version from ${schema}.log l
            where l.store = head.id and l.version > expected
          ) c where c.version > expected and c.key >= start_key and c.key < end_key
        );
      else
        is_changed := false;
      end if;
      <<within_batch>>
      begin
        exit within_batch when is_changed;
        for writer_at in cursor_at + ${rangeFields.length} .. cursor_at + ${rangeFields.length - 1} + ${range.writers} loop
          if committed_at[program[writer_at]] is null then
            depends_on := least(depends_on, program[writer_at]);
            exit within_batch;
          end if;
        end loop;
        if ${range.after} = 0 then${checkUntouched(range.start, range.end)}
          exit within_batch when is_untouched;
        end if;
        for c in reverse change_count .. 1 loop
          exit when case when ${range.after} = 0 then change_versions[c] <= expected else change_requests[c] <= ${range.after} end;
          is_changed := change_keys[c] >= start_key and change_keys[c] < end_key;
          exit when is_changed;
        end loop;
      end;
      if is_changed then
        conflicts := conflicts || array[-i, 0, 0]::bigint[];
      end if;
      cursor_at := cursor_at + ${rangeFields.length} + ${range.writers};
    end loop;`

/** Rule 7: gives the written cells the next version, and adds them to the row for the log. */
const commitWrites = `
        for w in 1 .. written_count loop
          slot := written_slots[w];
          continue when cell_values[slot] is null and cell_versions[slot] = 0;
          change_count := change_count + 1;
          change_requests[change_count] := request;
          change_slots[change_count] := slot;
          change_keys[change_count] := keys[slot];
          change_versions[change_count] := current_version + 1;
          old_versions[change_count] := cell_versions[slot];
          old_values[change_count] := overwritten[w];
          new_values[change_count] := cell_values[slot];
          cell_versions[slot] := case when cell_values[slot] is null then 0 else current_version + 1 end;
        end loop;
        if change_requests[change_count] = request then
          current_version := current_version + 1;
          commit_count := commit_count + 1;
          commit_clients[commit_count] := blobs[request_client];
          commit_sequences[commit_count] := request_sequence;
          commit_times[commit_count] := times[request];
        end if;
        committed_at[request] := current_version;
        replies := array_append(replies, ${replyKinds.committed}::float8);
        replies := array_append(replies, current_version::float8);`

const recordOutcome = `
    if request_client > 0 then
      is_client_used := true;
      max_sequence := greatest(max_sequence, request_sequence);
      client_sequences := array_append(client_sequences, request_sequence);
      client_outcomes := array_append(client_outcomes, coalesce(committed_at[request] + 1, -1));
      client.sequence_watermark := greatest(
        client.sequence_watermark, ${request.resolvedBelow}, request_sequence - ${setting.outcomesPerClient} + 1, 0);
      client.version_watermark := greatest(
        client.version_watermark, current_version + case when change_requests[change_count] = request then 0 else 1 end);
      if client.first_sequence is null then
        client.first_sequence := case when head.version_watermark > 0 then request_sequence else 0 end;
      end if;
    end if;`

/**
 * Stores the last change of each key. A row that was loaded needs no second search of the index. The key of an append was
 * not looked up, so it may have a row all the same.
 */
const saveChanges = (schema: string): string => `
    if array_position(new_values, null) is not null then
      delete from ${schema}.cells where ctid = any (array(
        select coalesce(cell_rows[s], (select ctid from ${schema}.cells where store = head.id and key = keys[s]))
        from unnest(change_slots) s where cell_versions[s] = 0
      ));
    end if;
    if 0 < any (old_versions) then
      update ${schema}.cells t set version = change_versions[c], value = new_values[c]
      from generate_series(1, change_count) c
      where cell_versions[change_slots[c]] = change_versions[c] and t.ctid = cell_rows[change_slots[c]];
    end if;
    if 0 = any (old_versions) then
      insert into ${schema}.cells
      select head.id, change_keys[c], change_versions[c], new_values[c] from generate_series(1, change_count) c
      where cell_versions[change_slots[c]] = change_versions[c] and cell_rows[change_slots[c]] is null
      on conflict (store, key) do update set version = excluded.version, value = excluded.value;
    end if;`

/** The version watermark must not exceed the version, or new clients could not commit at all. */
const forgetClients = (schema: string): string => `
  if head.client_count > ${setting.clients} then
    with forgotten as (
      delete from ${schema}.clients c
      where c.store = head.id and c.version_watermark <= current_version and c.name = any (array(
        select name from ${schema}.clients where store = head.id order by used_at limit head.client_count - ${setting.clients}
      ))
      returning c.version_watermark
    )
    update ${schema}.stores s
    set client_count = s.client_count - f.count, version_watermark = greatest(s.version_watermark, f.highest)
    from (select count(*), max(version_watermark) as highest from forgotten) f where s.id = head.id and f.count > 0;
  end if;`

export const commitSql = (schema: string): string => `
-- Validates and applies a batch of requests. The rules have the numbers that docs/internals/CONTRACT.md gives them.
create or replace function ${schema}.commit_batch(
  namespace text, seen bigint, cached bigint, cached_channels bytea[], settings bigint[], keys bytea[], blobs bytea[], program bigint[], times float8[],
  out store_version float8, out lowest_base float8, out replies float8[],
  out missed_keys bytea[], out missed_versions float8[], out change_keys bytea[], out change_versions float8[],
  out taken_requests int[], out taken_writes int[], out taken_keys bytea[], out taken_values bytea[]
) language plpgsql ${commitSettings} as $$
declare
  all_missed_keys bytea[];${variables(schema)}${writeVariables}
begin
  replies := '{}';
  ${loadMissedKeys(schema)}
  ${loadCells(schema, "unnest(keys) k(key)", "cell")}

  while next_request_at <= cardinality(program) loop
    request := request + 1;
    request_at := next_request_at;
    next_request_at := request_at + ${request.length};
    -- Rule 1: the process has refused this request itself.
    continue when next_request_at = request_at + 1;
    request_client := ${request.client};
    request_sequence := ${request.sequence};
    request_base := ${request.base};

    -- Rules 2 and 3: the id.${checkId(schema)}

    -- Rules 4 and 5: a seal, and the checks of what was read.
    cursor_at := request_at + ${requestFields.length};${checkReads}${checkRanges(schema)}
    if ${request.isSeal} = 1 or conflicts is not null or depends_on is not null then
      replies := replies || (
        array[${replyKinds.conflict}, current_version, coalesce(depends_on, 0), coalesce(cardinality(conflicts), 0) / 3] || conflicts
      )::float8[];
      conflicts := null;
      depends_on := null;
    else
      -- Rules 6 and 7: the writes.${applyWrites(schema)}
      if refusal is null then${commitWrites}
      else
        for w in 1 .. written_count loop
          cell_values[written_slots[w]] := overwritten[w];
        end loop;
        replies := replies || refusal::float8[];
        refusal := null;
      end if;
    end if;${recordOutcome}
  end loop;
  ${saveClient(schema)}
  if change_count > 0 then${saveChanges(schema)}${appendToLog(schema)}
  end if;${forgetClients(schema)}
  store_version := current_version;
  lowest_base := head.version_watermark;
end $$;
`
