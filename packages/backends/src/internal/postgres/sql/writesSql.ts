/**
 * The part of `commit_batch` (`commitSql.ts`) that applies the writes of one request to `cell_values`. It repeats
 * `core/commits/Plan.ts`.
 *
 * `commitCodec.ts` sends the writes as a list of numbers, the *program*, and their bytes in `blobs`. The *front* of a
 * range is a key before which the range is empty, so that a scan can begin there (`Fronts.ts`).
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
} from "../commitCodec.ts"
import { sizeOf } from "../largeValues.ts"
import { firstPossibleKey } from "./readSql.ts"
import { addKey, findKeyIndex, loadCells, put, saveCellsFrom, keyIndexOfLoaded } from "./cellArraysSql.ts"

const request = field("program", "request_at", requestFields)
const write = field("program", "cursor_at", writeFields)
const setting = field("settings", "1", settingFields)

/**
 * A front must be compared with the writes that the batch has made since it was set. If there are more of them than
 * this, the scan begins at the start of the range instead.
 */
const maxWritesAfterFront = 512

export const writeVariables = `
  -- For each key, the last request that has appended it. A request that appends one key twice is refused.
  appended_by int[];
  refusal bigint[];
  -- The keys on which other clients have the turn.
  others_keys bytea[];
  new_value bytea;
  delta bigint;
  counter bigint;
  -- The most cells that a take or the deletion of a range loads, and the key indexes of those that it has found.
  max_cells bigint;
  range_indexes int[];
  source_index int;
  -- For each range that the batch has scanned, fronts has a key before which the range was empty, and front_writes has
  -- how many writes the batch had made by then. Both arrays are indexed by where blobs has the start of the range.
  fronts bytea[];
  front_writes int[];
  front bytea;
  -- How many cells and bytes the takes of one request have moved so far. moved_by is the number of that request.
  moved_by int;
  moved_count int;
  moved_bytes bigint;`

/** Refuses the request because of its write `i`. */
const refuse = (kind: number, amount = "0"): string =>
  `refusal := array[${kind}, i, ${amount}]::bigint[]; exit each_write;`

/** Rolls back the writes of a refused request. The table may have some of them, so their cells must be saved again. */
export const undoWrites = `
        for w in reverse written_count .. first_write loop
          cell_values[written_indexes[w]] := overwritten[w];
        end loop;
        saved_count := least(saved_count, first_write - 1);
        fronts := null;`

/**
 * Sets `front` to a key such that the store has no key from `start_key` up to it (`Fronts.ts`). Without a front, each
 * take would have to scan the rows that earlier takes have deleted. A front also shows when the whole range is empty,
 * so that the table need not be read. That is common: each `add` of a job tries to take an idle worker.
 */
const findFront = (schema: string): string => `
          front := fronts[${write.key}];
          if front is null then
            front := start_key;
            front_writes[${write.key}] := 0;
            if blobs[${write.front}] > start_key then
              front := ${firstPossibleKey(schema, "start_key", `blobs[${write.front}]`, write.frontVersion)};
            end if;
          end if;
          if written_count - front_writes[${write.key}] > ${maxWritesAfterFront} then
            front := start_key;
          end if;
          -- If the batch has since written a key before the front, the scan must begin at that key.
          for w in front_writes[${write.key}] + 1 .. written_count loop
            exit when front = start_key;
            key_index := written_indexes[w];
            if keys[key_index] < front and keys[key_index] >= start_key and cell_values[key_index] is not null then
              front := keys[key_index];
            end if;
          end loop;`

/** Sets `range_indexes` to the first `max_cells` cells of the range of a write, and `front` to the key after them. */
const loadRange = (schema: string): string => `
          start_key := blobs[${write.key}];
          end_key := blobs[${write.end}];
          range_indexes := '{}';${findFront(schema)}
          if front < end_key then${saveCellsFrom(schema, "front")}
            select array_agg(c.key), array_agg(c.version), array_agg(c.value), array_agg(c.ctid)
            into loaded_keys, loaded_versions, loaded_values, loaded_rows
            from (
              select *, ctid from ${schema}.cells where store = head.id and key >= front and key < end_key
              order by key limit max_cells
            ) c;
            for n in 1 .. coalesce(cardinality(loaded_keys), 0) loop
              new_key := loaded_keys[n];${keyIndexOfLoaded}
              range_indexes[n] := key_index;
            end loop;
            front := case when cardinality(range_indexes) < max_cells then end_key else new_key || '\\x00'::bytea end;
          end if;`

const deleteRange = `
            if cardinality(range_indexes) = max_cells then
              ${refuse(replyKinds.tooManyKeys, "max_cells")}
            end if;
            foreach key_index in array range_indexes loop${put("key_index", "null")}
            end loop;`

/**
 * A `Count` is an addition that also counts the new keys among the writes that follow it. This adds the number of these
 * absent keys to `delta`. The process has sent the number of writes to look at.
 */
const countAbsent = `
          for n in 1 .. ${write.value} loop
            if cell_values[${field("program", `cursor_at + ${writeFields.length} + (n - 1) * ${shortWriteLength}`, writeFields).key}] is null then
              delta := delta + 1;
            end if;
          end loop;`

/** A counter is a header of three bytes and a float64, which holds a safe integer. */
export const counterValue = (number: string): string => `decode('010000', 'hex') || float8send(${number})`

/** Whether a value is present, and not a counter. */
export const isNotCounter = (value: string): string => `length(${value}) <> 11 or get_byte(${value}, 0) <> 1`

/** Sets `counter` to the number in a value, or to 0 if that is absent. */
export const readCounter = (value: string): string => `
            -- SQL has no function that reads a float from bytes. So this reads the 64 bits as an integer, and computes
            -- the number from their sign, exponent and mantissa. The shift by 1 drops the sign, so that -0 counts as 0.
            counter := ('x' || encode(substr(${value}, 4), 'hex'))::bit(64)::bigint;
            counter := case when counter << 1 <> 0 then
              (((counter & ${2 ** 52 - 1}) | ${2 ** 52}) >> (1075 - ((counter >> 52) & 2047))::int) * (case when counter < 0 then -1 else 1 end)
              else 0 end;`

/** Adds to the result `sums`. Unlike `||`, `array_append` does not copy the array. */
export const reportSum = (request: string, sum: string): string => `
              sums := array_append(sums, ${request}::float8);
              sums := array_append(sums, (${sum})::float8);`

/** Applies an `Add` or a `Count`. */
const add = `
          key_index := ${write.key};
          delta := ${write.amount};${countAbsent}
          if delta <> 0 or ${write.kind} = ${writeKinds.Add} then
            if ${isNotCounter("cell_values[key_index]")} then
              ${refuse(replyKinds.noCounter)}
            end if;${readCounter("cell_values[key_index]")}
            if abs(counter + delta) > ${Number.MAX_SAFE_INTEGER} then
              ${refuse(replyKinds.unsafeSum, "counter, delta")}
            end if;${put("key_index", counterValue("counter + delta"))}
            if ${write.kind} = ${writeKinds.Add} then${reportSum("request", "counter + delta")}
            end if;
          end if;`

/** Applies an `Append`. Its key has the new version, so it is new to the store, but the batch may have named it. */
const append = `
          new_key := blobs[${write.key}] || decode('${stampBytes(0, 0).charCodeAt(0).toString(16)}', 'hex')
            || int8send(current_version + 1) || substr(int4send(${write.amount}::int), 3) || blobs[${write.suffix}];${findKeyIndex}
          if key_index is null then${addKey()}
          elsif appended_by[key_index] = request then
            ${refuse(replyKinds.duplicateAppend)}
          end if;
          appended_by[key_index] := request;${put("key_index", `blobs[${write.value}]`)}`

/** Where a take moves the cell at a key index. */
const targetOf = (keyIndex: string): string =>
  `blobs[${write.value}] || substr(keys[${keyIndex}], length(start_key) + 1) || blobs[${write.suffix}]`

/** Applies a `Take`: moves or deletes the cells of `range_indexes`, and adds them to the results. */
const take = (schema: string): string => `
          if ${write.value} > 0 and cardinality(range_indexes) > 0 then${loadCells(schema, `(select ${targetOf("s")} as key from unnest(range_indexes) s) k`, "loaded")}
          end if;
          for n in 1 .. cardinality(range_indexes) loop
            source_index := range_indexes[n];
            new_value := cell_values[source_index];
            new_key := case when ${write.value} = 0 then keys[source_index] else ${targetOf("source_index")} end;
            -- Here delta is the size of the cell, in bytes. The first cell of a take is moved whatever its size.
            delta := length(new_key) + ${sizeOf("new_value")};
            if n > 1 and moved_bytes + delta > ${maxTakenBytes} then
              front := keys[source_index];
              exit;
            end if;
            taken_requests := array_append(taken_requests, request);
            taken_writes := array_append(taken_writes, i);
            taken_values := array_append(taken_values, new_value);
            if length(new_key) > ${setting.keyBytes} then
              -- The refusal names the key that cannot be moved. So it is added to taken_keys, and the reply has its
              -- index.
              taken_keys := array_append(taken_keys, keys[source_index]);
              ${refuse(replyKinds.longKey, "length(new_key), cardinality(taken_keys)")}
            end if;
            taken_keys := array_append(taken_keys, new_key);
            moved_count := moved_count + 1;
            moved_bytes := moved_bytes + delta;${put("source_index", "null")}
            -- A take without a target only deletes the cell. Otherwise the value is written to the new key.
            continue when ${write.value} = 0;${keyIndexOfLoaded}${put("key_index", "new_value")}
          end loop;`

const deleteRangeOrTake = (schema: string): string => `
          if moved_by is distinct from request then
            moved_by := request;
            moved_count := 0;
            moved_bytes := 0;
          end if;
          max_cells := case when ${write.kind} = ${writeKinds.DeleteRange} then ${setting.deleteRangeKeys} + 1
            else greatest(1, least(${write.amount}, ${maxTakenKeys} - moved_count)) end;${loadRange(schema)}
          if ${write.kind} = ${writeKinds.DeleteRange} then${deleteRange}
          else${take(schema)}
          end if;
          fronts[${write.key}] := front;
          front_writes[${write.key}] := written_count;`

/** Applies the writes from `cursor_at` on. Sets `refusal` to the reply if one of them is refused. */
export const applyWrites = (schema: string): string => `
      <<each_write>>
      for i in 1 .. ${request.writes} loop
        if others_keys is not null then
          if ${request.obeysTurns} = 1 and ${write.kind} <= ${writeKinds.Add} and keys[${write.key}] = any (others_keys) then
            ${refuse(replyKinds.takenKey)}
          end if;
        end if;
        if ${write.kind} <= ${writeKinds.Delete} then
          -- Set, or Delete, whose value is null.
          key_index := ${write.key};${put("key_index", `blobs[${write.value}]`)}
          cursor_at := cursor_at + ${shortWriteLength};
          continue;
        elsif ${write.kind} <= ${writeKinds.Count} then
          -- Add or Count.${add}
        elsif ${write.kind} = ${writeKinds.Append} then
          -- Append.${append}
        else
          -- DeleteRange or Take.${deleteRangeOrTake(schema)}
        end if;
        cursor_at := cursor_at + ${writeFields.length};
      end loop;`
