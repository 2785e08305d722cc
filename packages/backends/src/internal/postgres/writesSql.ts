/**
 * The part of `commit_batch` (`commitSql.ts`) that applies the writes of one request to `cell_values`. It repeats
 * `core/commits/Plan.ts`. It remembers what it has overwritten, for the log, and in case a later write is refused.
 */
import { maxTakenBytes, maxTakenKeys } from "@weft/domain/core/commits/Limits"
import { stampBytes } from "@weft/domain/core/keys/KeyCodec"
import {
  field,
  replyKinds,
  requestFields,
  settingFields,
  shortWriteLength,
  writeFields,
  writeKinds
} from "./commitCodec.ts"
import { firstPossibleKey } from "./readSql.ts"

const request = field("program", "request_at", requestFields)
const write = field("program", "cursor_at", writeFields)
const setting = field("settings", "1", settingFields)

export const writeVariables = `
  -- The slots that the request has written, with their values before it. By slot: the last request that wrote it.
  written_count int;
  written_slots int[];
  overwritten bytea[];
  written_by int[];
  appended_by int[];
  refusal bigint[];
  slot int;
  new_key bytea;
  new_value bytea;
  delta bigint;
  counter bigint;
  -- A hash table of the first "hashed_count" keys: the first slot of each bucket, and by slot the next one.
  hashed_count int := 0;
  bucket int;
  buckets int[];
  next_in_bucket int[];
  -- The first cells of a range.
  max_cells bigint;
  loaded_keys bytea[];
  loaded_versions bigint[];
  loaded_values bytea[];
  loaded_rows tid[];
  range_slots int[];
  source_slot int;
  -- By the blob of a range's start: the blob of its end, how many of the batch's first changes are outside it, and
  -- whether it was empty before the batch.
  range_ends int[];
  changes_outside int[];
  was_empty boolean[];
  outside_count int;
  is_untouched boolean;
  -- What the takes of the request "moved_by" have moved so far.
  moved_by int;
  moved_count int;
  moved_bytes bigint;`

/** The slots `s` whose keys are from `start_key` to `end_key`. */
export const slotsInRange =
  "select s from generate_series(1, cardinality(keys)) s where keys[s] >= start_key and keys[s] < end_key"

/**
 * Sets `is_untouched` to whether no committed request of the batch has changed a key from `start_key` to `end_key`. Many
 * requests name the same range, as each `add` of a job does, so it goes on where it has stopped for the last of them.
 */
export const checkUntouched = (startBlob: string, endBlob: string): string => `
          if range_ends[${startBlob}] = ${endBlob} then
            outside_count := changes_outside[${startBlob}];
          else
            range_ends[${startBlob}] := ${endBlob};
            was_empty[${startBlob}] := false;
            outside_count := 0;
          end if;
          while change_keys[outside_count + 1] < start_key or change_keys[outside_count + 1] >= end_key loop
            outside_count := outside_count + 1;
          end loop;
          changes_outside[${startBlob}] := outside_count;
          is_untouched := outside_count = change_count;`

/** Writes a value, or null, to a slot. */
const put = (slot: string, value: string): string => `
            if written_by[${slot}] is distinct from request then
              written_by[${slot}] := request;
              written_count := written_count + 1;
              written_slots[written_count] := ${slot};
              overwritten[written_count] := cell_values[${slot}];
            end if;
            cell_values[${slot}] := ${value};`

/** Refuses the request because of its write `i`. */
const refuse = (kind: number, amount = "0"): string =>
  `refusal := array[${kind}, i, ${amount}]::bigint[]; exit each_write;`

/** Sets `slot` to that of a further key, whose cell is absent. */
const addSlot = (key: string, version = "0"): string => `
              keys := array_append(keys, ${key});
              slot := cardinality(keys);
              cell_versions[slot] := ${version};`

/** The same for the cell `n` of the loaded ones. */
const addLoadedSlot = (key: string): string => `${addSlot(key, "loaded_versions[n]")}
              cell_values[slot] := loaded_values[n];
              cell_rows[slot] := loaded_rows[n];`

/** Loads the cell of each key `k.key` of a query, into the arrays whose names begin with `into`. */
export const loadCells = (schema: string, wanted: string, into: "cell" | "loaded"): string => `
  select array_agg(coalesce(c.version, 0)), array_agg(c.value), array_agg(c.ctid)
  into ${into}_versions, ${into}_values, ${into}_rows
  from ${wanted}
  left join lateral (select version, value, ctid from ${schema}.cells where store = head.id and key = k.key limit 1) c on true;`

const bucketOf = (key: string): string => `hashtext(encode(${key}, 'hex')) & 1023`

/** Sets `slot` to that of `new_key`, or to null. A search of all keys would make a request of many appends quadratic. */
const findSlot = `
            while hashed_count < cardinality(keys) loop
              hashed_count := hashed_count + 1;
              bucket := ${bucketOf("keys[hashed_count]")};
              next_in_bucket[hashed_count] := buckets[bucket];
              buckets[bucket] := hashed_count;
            end loop;
            slot := buckets[${bucketOf("new_key")}];
            while keys[slot] <> new_key loop
              slot := next_in_bucket[slot];
            end loop;`

/**
 * Sets `range_slots` to the first `max_cells` present cells from `start_key` to `end_key`. It loads no more stored cells
 * once their values exceed `maxBytes`. The table has none before the key `first`.
 */
const loadRange = (schema: string, first: string, maxBytes?: number): string => `
          select array_agg(c.key), array_agg(c.version), array_agg(c.value), array_agg(c.ctid)
          into loaded_keys, loaded_versions, loaded_values, loaded_rows
          from (
            select *, ctid, sum(length(value)) over (order by key rows unbounded preceding) - length(value) as bytes_before
            from ${schema}.cells
            where store = head.id and key >= ${first} and key < end_key
              and key not in (select keys[s] from (${slotsInRange}) r)
            order by key limit max_cells
          ) c${maxBytes === undefined ? "" : ` where c.bytes_before <= ${maxBytes}`};
          for n in 1 .. coalesce(cardinality(loaded_keys), 0) loop${addLoadedSlot("loaded_keys[n]")}
          end loop;
          range_slots := array(${slotsInRange} and cell_values[s] is not null order by keys[s] limit max_cells);`

const deleteRange = (schema: string): string => `
          start_key := blobs[${write.key}];
          end_key := blobs[${write.end}];
          max_cells := ${setting.deleteRangeKeys} + 1;${loadRange(schema, "start_key")}
          if cardinality(range_slots) = max_cells then
            ${refuse(replyKinds.tooManyKeys, "max_cells")}
          end if;
          foreach slot in array range_slots loop${put("slot", "null")}
          end loop;`

/** For a `Count`, adds the absent keys among the next writes to `delta`. The process has cut their number. */
const countAbsent = `
          for n in 1 .. ${write.value} loop
            if cell_values[${field("program", `cursor_at + ${writeFields.length} + (n - 1) * ${shortWriteLength}`, writeFields).key}] is null then
              delta := delta + 1;
            end if;
          end loop;`

/** A counter is a header of three bytes and a float64, which holds a safe integer. */
export const counterValue = (number: string): string => `decode('010000', 'hex') || float8send(${number})`

/** Whether the cell of `slot` is present, and no counter. */
export const isNoCounter = "length(cell_values[slot]) <> 11 or get_byte(cell_values[slot], 0) <> 1"

/** Sets `counter` to the number in the cell of `slot`, or to 0 if that is absent. */
export const readCounter = `
            -- SQL can't read a float from bytes. So this takes its sign, exponent and mantissa from the bits.
            counter := ('x' || encode(substr(cell_values[slot], 4), 'hex'))::bit(64)::bigint;
            counter := case when counter << 1 <> 0 then
              (((counter & ${2 ** 52 - 1}) | ${2 ** 52}) >> (1075 - ((counter >> 52) & 2047))::int) * (case when counter < 0 then -1 else 1 end)
              else 0 end;`

const add = `
          slot := ${write.key};
          delta := ${write.amount};${countAbsent}
          if delta <> 0 or ${write.kind} = ${writeKinds.Add} then
            if ${isNoCounter} then
              ${refuse(replyKinds.noCounter)}
            end if;${readCounter}
            if abs(counter + delta) > ${Number.MAX_SAFE_INTEGER} then
              ${refuse(replyKinds.unsafeSum, "counter, delta")}
            end if;${put("slot", counterValue("counter + delta"))}
          end if;`

/** An appended key is always new to the store, but the batch may have named it. */
const append = `
          new_key := blobs[${write.key}] || decode('${stampBytes(0, 0).charCodeAt(0).toString(16)}', 'hex')
            || int8send(current_version + 1) || substr(int4send(${write.amount}::int), 3) || blobs[${write.suffix}];${findSlot}
          if slot is null then${addSlot("new_key")}
          elsif appended_by[slot] = request then
            ${refuse(replyKinds.duplicateAppend)}
          end if;
          appended_by[slot] := request;${put("slot", `blobs[${write.value}]`)}`

/** Where a take moves the cell of a slot. */
const targetOf = (slot: string): string =>
  `blobs[${write.value}] || substr(keys[${slot}], length(start_key) + 1) || blobs[${write.suffix}]`

const take = (schema: string): string => `
          if moved_by is distinct from request then
            moved_by := request;
            moved_count := 0;
            moved_bytes := 0;
          end if;
          start_key := blobs[${write.key}];
          end_key := blobs[${write.end}];${checkUntouched(write.key, write.end)}
          -- After many writes, one statement is cheaper than this loop.
          is_untouched := is_untouched and written_count <= 32;
          for w in 1 .. written_count loop
            exit when not is_untouched;
            is_untouched := keys[written_slots[w]] < start_key or keys[written_slots[w]] >= end_key;
          end loop;
          if is_untouched and was_empty[${write.key}] then
            range_slots := '{}';
          else
            max_cells := greatest(1, least(${write.amount}, ${maxTakenKeys} - moved_count));${loadRange(schema, firstPossibleKey("start_key", `blobs[${write.front}]`), maxTakenBytes)}
            was_empty[${write.key}] := is_untouched and cardinality(range_slots) = 0;
          end if;
          if ${write.value} > 0 and cardinality(range_slots) > 0 then${loadCells(schema, `(select ${targetOf("s")} as key from unnest(range_slots) s) k`, "loaded")}
          end if;
          for n in 1 .. cardinality(range_slots) loop
            source_slot := range_slots[n];
            new_value := cell_values[source_slot];
            new_key := case when ${write.value} = 0 then keys[source_slot] else ${targetOf("source_slot")} end;
            exit when n > 1 and moved_bytes + length(new_key) + length(new_value) > ${maxTakenBytes};
            taken_requests := array_append(taken_requests, request);
            taken_writes := array_append(taken_writes, i);
            taken_values := array_append(taken_values, new_value);
            if length(new_key) > ${setting.keyBytes} then
              -- The reply needs the key that can't be moved.
              taken_keys := array_append(taken_keys, keys[source_slot]);
              ${refuse(replyKinds.longKey, "length(new_key), cardinality(taken_keys)")}
            end if;
            taken_keys := array_append(taken_keys, new_key);
            moved_count := moved_count + 1;
            moved_bytes := moved_bytes + length(new_key) + length(new_value);${put("source_slot", "null")}
            continue when ${write.value} = 0;${findSlot}
            if slot is null then${addLoadedSlot("new_key")}
            end if;${put("slot", "new_value")}
          end loop;`

/** Applies the writes from `cursor_at` on. Sets `refusal` to the reply if one of them is refused. */
export const applyWrites = (schema: string): string => `
      written_count := 0;
      <<each_write>>
      for i in 1 .. ${request.writes} loop
        if ${write.kind} <= ${writeKinds.Delete} then
          -- Set, or Delete, whose value is null.
          slot := ${write.key};${put("slot", `blobs[${write.value}]`)}
          cursor_at := cursor_at + ${shortWriteLength};
          continue;
        elsif ${write.kind} <= ${writeKinds.Count} then
          -- Add or Count.${add}
        elsif ${write.kind} = ${writeKinds.Append} then
          -- Append.${append}
        elsif ${write.kind} = ${writeKinds.DeleteRange} then
          -- DeleteRange.${deleteRange(schema)}
        else
          -- Take.${take(schema)}
        end if;
        cursor_at := cursor_at + ${writeFields.length};
      end loop;`
