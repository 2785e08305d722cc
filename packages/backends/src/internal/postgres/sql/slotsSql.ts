/**
 * The part of `commit_batch` (`commitSql.ts`) that keeps the cells of a batch in arrays.
 *
 * A statement that touches a table costs as much as a hundred that don't. So the procedure loads the cells that the
 * batch names, works on these, and saves them at the end. The index of a key in the arrays is its *slot*.
 *
 * The arrays are not sorted, and searching them for each range would make a batch quadratic. So before it reads a
 * range, the procedure saves its writes so far, and then reads the range from the table.
 */
import { findCell, replaceCell } from "./cellsSql.ts"

/**
 * Before it reads a range, the function checks up to so many unsaved writes for a key in that range. With more, it
 * saves them without a check.
 */
const maxUnsavedWrites = 32

export const slotVariables = `
  -- The cell of each slot, as the requests so far have left it. Its key is keys[slot]. An absent cell has the version 0
  -- and the value null.
  cell_versions bigint[];
  cell_values bytea[];
  -- For each slot, the address (ctid) of its row in the table, or null if it has no row. No other transaction moves a
  -- row while this batch has the lock of the store.
  cell_rows tid[];
  -- For each slot, whether the batch has saved the cell since it looked up that address. The address is then outdated.
  is_saved boolean[];
  slot int;
  -- The writes of the batch are numbered from 1. For each write, written_slots has its slot, and overwritten has the
  -- value that it has replaced. For each slot, last_writes has the number of its last write.
  written_count int := 0;
  written_slots int[];
  overwritten bytea[];
  last_writes int[];
  -- The number of the first write of the current request, and that of the last write that was saved in the table.
  first_write int := 1;
  saved_count int := 0;
  must_save boolean;
  saved_key bytea;
  saved_row tid;
  deleted_slots int[];
  updated_slots int[];
  inserted_slots int[];
  -- A hash table in which findSlot looks up new_key. It has the first hashed_count keys. Each bucket is a linked list
  -- of slots: buckets has its first slot, and next_in_bucket leads from each slot to the next.
  new_key bytea;
  hashed_count int := 0;
  bucket int;
  buckets int[];
  next_in_bucket int[];
  -- The cells that the last statement has loaded for a range or for the targets of a take, before they get slots.
  loaded_keys bytea[];
  loaded_versions bigint[];
  loaded_values bytea[];
  loaded_rows tid[];`

/** Loads the cell of each key `k.key` of a query, into the arrays whose names begin with `into`. */
export const loadCells = (schema: string, wanted: string, into: "cell" | "loaded"): string => `
  select array_agg(coalesce(c.version, 0)), array_agg(c.value), array_agg(c.ctid)
  into ${into}_versions, ${into}_values, ${into}_rows
  from ${wanted}
  left join lateral ${findCell(schema, "version, value, ctid", "k.key")} c on true;`

/** Writes a value, or null, to a slot. */
export const put = (slot: string, value: string): string => `
            written_count := written_count + 1;
            written_slots[written_count] := ${slot};
            overwritten[written_count] := cell_values[${slot}];
            last_writes[${slot}] := written_count;
            cell_values[${slot}] := ${value};`

const bucketOf = (key: string): string => `hashtext(encode(${key}, 'hex')) & 4095`

/** Sets `slot` to that of `new_key`, or to null. A search of all keys would make a request of many appends quadratic. */
export const findSlot = `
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

/** Adds a slot for `new_key`, with an absent cell, and sets `slot` to it. */
export const addSlot = (version = "0"): string => `
              keys := array_append(keys, new_key);
              slot := cardinality(keys);
              cell_versions[slot] := ${version};`

/** Sets `slot` to that of `new_key`. If the key has none yet, its cell is the one that was loaded as number `n`. */
export const slotOfLoaded = `${findSlot}
            if slot is null then${addSlot("loaded_versions[n]")}
              cell_values[slot] := loaded_values[n];
              cell_rows[slot] := loaded_rows[n];
            end if;`

/**
 * The version with which the slot `s` is saved. `cell_versions` gets the new version only when the current request is
 * committed, so a cell that this request has written is saved with the next version.
 */
const savedVersion = "case when last_writes[s] >= first_write then current_version + 1 else cell_versions[s] end"

/** Saves the last write of each slot. A row that was loaded needs no second search of the index. */
export const saveCells = (schema: string): string => `
    -- An earlier save of this batch has moved or deleted some rows, so look up their addresses again.
    if is_saved is not null then
      for w in saved_count + 1 .. written_count loop
        continue when is_saved[written_slots[w]] is not true;
        is_saved[written_slots[w]] := false;
        saved_key := keys[written_slots[w]];
        saved_row := ${findCell(schema, "ctid", "saved_key")};
        cell_rows[written_slots[w]] := saved_row;
      end loop;
    end if;
    select array_agg(s) filter (where cell_values[s] is null),
      array_agg(s) filter (where cell_values[s] is not null and cell_rows[s] is not null),
      array_agg(s) filter (where cell_values[s] is not null and cell_rows[s] is null)
    into deleted_slots, updated_slots, inserted_slots
    from (select w, written_slots[w] as s from generate_series(saved_count + 1, written_count) w) u where last_writes[s] = w;
    if deleted_slots is not null then
      delete from ${schema}.cells where ctid = any (array(select cell_rows[s] from unnest(deleted_slots) s));
    end if;
    if updated_slots is not null then
      update ${schema}.cells t set ${replaceCell(savedVersion, "cell_values[s]")}
      from unnest(updated_slots) s where t.ctid = cell_rows[s];
    end if;
    if inserted_slots is not null then
      insert into ${schema}.cells
      select head.id, keys[s], ${savedVersion}, cell_values[s], current_version from unnest(inserted_slots) s;
    end if;`

/** Makes sure that the table has all writes so far from the key `first` up to `end_key`. */
export const saveCellsFrom = (schema: string, first: string): string => `
          must_save := written_count - saved_count > ${maxUnsavedWrites};
          for w in saved_count + 1 .. written_count loop
            exit when must_save;
            must_save := keys[written_slots[w]] >= ${first} and keys[written_slots[w]] < end_key;
          end loop;
          if must_save then${saveCells(schema)}
            for w in saved_count + 1 .. written_count loop
              is_saved[written_slots[w]] := true;
            end loop;
            saved_count := written_count;
          end if;`
