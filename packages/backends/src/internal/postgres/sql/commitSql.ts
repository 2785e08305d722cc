/**
 * The procedure that validates and applies a batch of requests in one call. It repeats the rules of
 * `core/commits/Apply.ts`, and `writesSql.ts` repeats the rules of `Plan.ts`. The shared tests of the store contract
 * check that they agree.
 *
 * The procedure keeps the cells in arrays (`cellArraysSql.ts`). In PL/pgSQL, a function that changes an array of its
 * caller has to copy it. So the parts below are not SQL functions, but pieces of text that form one procedure.
 *
 * `commitCodec.ts` writes the requests as a list of numbers, the *program*. It refers to keys by their index in `keys`,
 * and to all other bytes by their index in `blobs`.
 *
 * "Rule" with a number refers to docs/internals/CONTRACT.md. `head` is the store's row of the view `heads`, as it was
 * before the batch. `commitSql` at the end joins the parts.
 */
import {
  batchParameters,
  commitParameters,
  commitResults,
  declared,
  field,
  isUsersParameter,
  rangeFields,
  readFields,
  replyKinds,
  requestFields,
  settingFields
} from "../commitCodec.ts"
import { resolveTakenValues } from "../largeValues.ts"
import { appendToLog, logVariables } from "./logSql.ts"
import { epochShift, isIntact } from "./openSql.ts"
import { loadCells, saveCells, saveCellsFrom, cellArrayVariables } from "./cellArraysSql.ts"
import { encodedEntries, hasLoggedChange, isForgotten } from "./rangesSql.ts"
import { beginBatch, endBatch, syncVariables } from "./syncSql.ts"
import { othersTurns } from "./turnsSql.ts"
import { applyWrites, undoWrites, writeVariables } from "./writesSql.ts"

const request = field("program", "request_at", requestFields)
const read = field("program", "read_at", readFields)
const range = field("program", "cursor_at", rangeFields)
const setting = field("settings", "1", settingFields)

const variables = (schema: string): string => `
  -- The current request: its number, counted from 1, and the index in the program at which it begins. cursor_at is the
  -- index of the read, range or write of that request that is handled next.
  request int := 0;
  request_at int;
  request_client int;
  request_sequence bigint;
  request_base bigint;
  next_request_at int := 1;
  cursor_at int;
  -- For each request, the version at which it was committed. Null if it was not committed.
  committed_at bigint[];
  -- The row of the client that has sent the current request, and the outcomes of its requests, including those of this
  -- batch. The name of the client is blobs[client_blob].
  client ${schema}.clients;
  client_blob int := 0;
  client_sequences bigint[];
  client_outcomes bigint[];
  -- An upper bound of the sequences in client_sequences. A request with a higher sequence has no outcome yet.
  max_sequence bigint;
  is_client_used boolean := false;
  must_forget boolean := false;
  outcome bigint;
  -- conflicts has three numbers for each read or range of the request that has changed, as the reply lists them. If the
  -- request has read the writes of earlier requests that were not committed, depends_on is the first of those.
  conflicts bigint[];
  depends_on int;
  expected bigint;
  is_changed boolean;
  start_key bytea;
  end_key bytea;
  -- What countChangesOutside remembers of each range that was checked: where blobs has its end, and how many changes at
  -- the beginning of the batch lie outside it. Both arrays are indexed by where blobs has the start of the range.
  range_ends int[];
  changes_outside int[];
  outside_count int;
  -- The columns of the new row of the log. Two more, change_keys and change_versions, are declared as results of the
  -- procedure.
  commit_count int := 0;
  commit_clients bytea[];
  commit_sequences bigint[];
  commit_times float8[];
  change_count int := 0;
  change_requests int[];
  old_versions bigint[];
  old_values bytea[];
  new_values bytea[];${logVariables}`

/**
 * Each short-lived process is a new client, so the deduplication rows of old clients must be evicted. Counting the
 * clients takes milliseconds, and a stored count would be a row that changes all the time. So only some new clients
 * trigger the cleanup, chosen by the hash of their name: about one in `clients / 64`, where `clients` is the limit.
 */
const evictionSampleDivisor = 64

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
          must_forget := must_forget or hashtext(encode(blobs[client_blob], 'hex')) % (${setting.clients} / ${evictionSampleDivisor} + 1) = 0;
          if not head.has_clients then
            update ${schema}.stores set has_clients = true where id = head.id returning has_clients into head.has_clients;
          end if;
        end if;
      end if;`

/** Rules 2 and 3: replies to a request whose id is known, or may have been evicted. */
const checkId = (schema: string): string => `
    if request_client > 0 then
      if request_client <> client_blob then
        ${saveClient(schema)}
        client_blob := request_client;
        select * into client from ${schema}.clients
        where store = head.id and name = blobs[client_blob] order by revision desc limit 1;
        -- The client is unknown. If the store has had clients and now has none, somebody has emptied the table, and a
        -- request that is sent again would look new. So raise the version watermark, as if the store had forgotten them
        -- all.
        if client.revision is null and head.has_clients then
          if not exists (select from ${schema}.clients where store = head.id) then
            update ${schema}.stores set has_clients = false, version_watermark = head.version where id = head.id
            returning has_clients, version_watermark into head.has_clients, head.version_watermark;
          end if;
        end if;
        client_sequences := client.sequences;
        client_outcomes := client.outcomes;
        -- If the client has an outcome for this sequence or a higher one, the highest possible bound makes all its
        -- requests in this batch search for their outcome.
        max_sequence := case when request_sequence <= any (client_sequences) then ${Number.MAX_SAFE_INTEGER} else request_sequence - 1 end;
        is_client_used := false;
      end if;
      -- Search for an earlier outcome only if the id may be known or forgotten. Nearly all requests have a new id.
      if request_sequence <= max_sequence or request_sequence < client.sequence_watermark or request_base < head.version_watermark then
        outcome := client_outcomes[array_position(client_sequences, request_sequence)];
        if outcome is not null and request_sequence >= client.sequence_watermark then
          -- This request was sent before, and its first call may still be waiting for a synchronous standby. Writing
          -- the row of the client makes this reply wait for the standby, too. The batch keeps the lock of the store
          -- meanwhile, so that further copies of the request time out at the lock instead of using up the sessions of
          -- the server.
          is_client_used := true;
          keeps_lock := true;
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
      continue when ${read.after} = 0 and ${read.version} = cell_versions[${read.keyIndex}];
      -- If the key was read from an earlier request of this batch, its version was not known yet. The program then has
      -- the result of existsAfter.ts instead: 1 if that request leaves the key present, -v if it does so only when it
      -- is committed at version v, and otherwise 0. expected becomes null if that request was not committed.
      expected := case
        when ${read.after} = 0 then ${read.version}
        when committed_at[${read.after}] is null then null
        when ${read.version} in (1, -committed_at[${read.after}]) then committed_at[${read.after}]
        else 0 end;
      if expected is null then
        depends_on := least(depends_on, ${read.after});
      elsif expected <> cell_versions[${read.keyIndex}] then
        conflicts := conflicts || array[(read_at - cursor_at) / ${readFields.length} + 1, expected, cell_versions[${read.keyIndex}]];
      end if;
    end loop;
    cursor_at := cursor_at + ${request.reads} * ${readFields.length};`

/**
 * Returns SQL for whether a range now has other entries than the request has read. The writes of the batch so far must
 * be saved in the table. If the range was read on top of an earlier request of this batch, the entries are compared
 * with the store as it was before the batch.
 */
const hasOtherEntries = (schema: string): string =>
  `${range.entries} = 0 or blobs[${range.entries}] <> ${encodedEntries(`
            (select key, version from ${schema}.cells
              where store = head.id and key >= start_key and key < end_key and (${range.after} = 0 or version <= head.version)
              order by key limit ${range.entryCount} + 1)
            union all
            select change_keys[c], old_versions[c] from generate_series(1, change_count) c
            where ${range.after} > 0 and old_versions[c] between 1 and head.version
              and change_keys[c] >= start_key and change_keys[c] < end_key`)}`

/**
 * Sets `outside_count` to the number of the batch's first changes that are outside the range. Many requests may check
 * the same range, so it continues counting from where it stopped for the last of them.
 */
const countChangesOutside = `
          outside_count := case when range_ends[${range.start}] = ${range.end} then changes_outside[${range.start}] else 0 end;
          while change_keys[outside_count + 1] < start_key or change_keys[outside_count + 1] >= end_key loop
            outside_count := outside_count + 1;
          end loop;
          range_ends[${range.start}] := ${range.end};
          changes_outside[${range.start}] := outside_count;`

/** Rule 5 for ranges. */
const checkRanges = (schema: string): string => `
    for i in 1 .. ${request.ranges} loop
      start_key := blobs[${range.start}];
      end_key := blobs[${range.end}];
      -- First check the commits before this batch, in the log. If the log does not reach back to the version at which
      -- the range was read, or the store has not reached that version, compare the entries of the range instead.
      -- Afterwards, only changes of this batch remain to be checked: those whose version is above the variable
      -- expected.
      expected := ${range.version};
      if ${isForgotten("expected")}
        or expected > (case when ${range.after} = 0 then current_version else head.version end)
      then${saveCellsFrom(schema, "start_key")}
        is_changed := ${hasOtherEntries(schema)};
        expected := current_version;
      elsif expected < head.version then
        is_changed := ${hasLoggedChange(schema, "expected")};
      else
        is_changed := false;
      end if;
      -- Now check the earlier requests of this batch. If the range was read on top of some of them, those that may
      -- write in it must have been committed, and only the changes of later requests are conflicts.
      <<within_batch>>
      begin
        exit within_batch when is_changed;
        for writer_at in cursor_at + ${rangeFields.length} .. cursor_at + ${rangeFields.length - 1} + ${range.writers} loop
          if committed_at[program[writer_at]] is null then
            depends_on := least(depends_on, program[writer_at]);
            exit within_batch;
          end if;
        end loop;
        if ${range.after} = 0 then
          exit within_batch when expected = current_version;${countChangesOutside}
          exit within_batch when outside_count = change_count;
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
        for w in first_write .. written_count loop
          key_index := written_indexes[w];
          -- Skip a key that this request has written before, and a key that is absent both before and after the
          -- request.
          continue when cell_versions[key_index] = current_version + 1 or (cell_values[key_index] is null and cell_versions[key_index] = 0);
          change_count := change_count + 1;
          change_requests[change_count] := request;
          change_keys[change_count] := keys[key_index];
          change_versions[change_count] := current_version + 1;
          old_versions[change_count] := cell_versions[key_index];
          old_values[change_count] := overwritten[w];
          new_values[change_count] := cell_values[key_index];
          cell_versions[key_index] := case when cell_values[key_index] is null then 0 else current_version + 1 end;
        end loop;
        -- The request gets a version of its own only if it has changed a cell.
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

/** Adds the outcome of the request to those of its client, and raises the client's watermarks. */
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
 * Evicts the least recently used clients beyond the limit, and raises the store's version watermark above their
 * requests. That watermark must not exceed the version, or new clients could not commit at all.
 */
const evictClients = (schema: string): string => `
  if must_forget then
    with forgotten as (
      delete from ${schema}.clients c
      where c.store = head.id and c.version_watermark <= current_version and c.name = any (array(
        select name from ${schema}.clients where store = head.id order by used_at desc offset ${setting.clients}
      ))
      returning c.version_watermark
    )
    update ${schema}.stores s
    set version_watermark = greatest(s.version_watermark, f.highest)
    from (select count(*), max(version_watermark) as highest from forgotten) f where s.id = head.id and f.count > 0;
  end if;`

export const commitSql = (schema: string): string => `
-- Validates and applies a batch of requests. The rules have the numbers that docs/internals/CONTRACT.md gives them.
create or replace procedure ${schema}.commit_batch(
  ${declared([...commitParameters, ...batchParameters, isUsersParameter], commitResults)}
) language plpgsql as $$
declare${syncVariables(schema)}${variables(schema)}${cellArrayVariables}${writeVariables}
begin
  replies := '{}';${beginBatch(schema)}
  if not ${isIntact} then
    return;
  end if;
  current_version := head.version;
  ${loadCells(schema, "unnest(keys) k(key)", "cell")}
  if turn_client is not null then
    select array_agg(u.key) into others_keys from (select unnest(t.keys) as key from ${othersTurns(schema)}) u;
  end if;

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
      else${undoWrites}
        replies := replies || refusal::float8[];
        refusal := null;
      end if;
      first_write := written_count + 1;
    end if;${recordOutcome}
  end loop;
  ${saveClient(schema)}
  if written_count > saved_count then${saveCells(schema)}
  end if;
  if change_count > 0 then${appendToLog(schema, "cell_values")}
  end if;${resolveTakenValues(schema)}${evictClients(schema)}
  lowest_base := head.version_watermark;${endBatch(schema)}
end $$;
`
