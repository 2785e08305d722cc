/**
 * The part of `commit_batch` (`commitSql.ts`) that keeps the cells of a batch in arrays.
 *
 * A statement that touches a table costs as much as a hundred that don't. So the procedure loads the cells that the
 * batch names, works on these, and saves them at the end.
 *
 * The arrays are not sorted, and searching them for each range would make a batch quadratic. So before it reads a
 * range, the procedure saves its writes so far, and then reads the range from the table.
 */
import { findCell, replaceCell } from "./cellsSql.ts"

/**
 * Before it reads a range, the function checks up to this many unsaved writes for a key in that range. With more, it
 * saves them without a check.
 */
const maxUnsavedWrites = 32

export const cellArrayVariables = `
  -- The cell of each key, at the same index as in keys, and as the requests so far have left it. An absent cell has the
  -- version 0 and the value null.
  cell_versions bigint[];
  cell_values bytea[];
  -- For each key, the address (ctid) of its row in the table, or null if it has no row. No other transaction moves a
  -- row while this batch has the lock of the store.
  cell_rows tid[];
  -- For each key, whether the batch has saved the cell since it looked up that address. The address is then outdated.
  is_saved boolean[];
  key_index int;
  -- The writes of the batch are numbered from 1. For each write, written_indexes has its key index, and overwritten has
  -- the value that it has replaced. For each key, last_writes has the number of its last write.
  written_count int := 0;
  written_indexes int[];
  overwritten bytea[];
  last_writes int[];
  -- The number of the first write of the current request, and that of the last write that was saved in the table.
  first_write int := 1;
  saved_count int := 0;
  must_save boolean;
  saved_key bytea;
  saved_row tid;
  deleted_indexes int[];
  updated_indexes int[];
  inserted_indexes int[];
  -- A hash table in which findKeyIndex looks up new_key. It has the first hashed_count keys. Each bucket is a linked
  -- list of key indexes: buckets has the first one, and next_in_bucket leads from each to the next.
  new_key bytea;
  hashed_count int := 0;
  bucket int;
  buckets int[];
  next_in_bucket int[];
  -- The cells that the last statement has loaded for a range or for the targets of a take, before they are added to
  -- keys.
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

/** Writes a value, or null, to the cell at a key index. */
export const put = (keyIndex: string, value: string): string => `
            written_count := written_count + 1;
            written_indexes[written_count] := ${keyIndex};
            overwritten[written_count] := cell_values[${keyIndex}];
            last_writes[${keyIndex}] := written_count;
            cell_values[${keyIndex}] := ${value};`

const bucketOf = (key: string): string => `hashtext(encode(${key}, 'hex')) & 4095`

/**
 * Sets `key_index` to the index of `new_key` in `keys`, or to null. A linear search would make many appends quadratic.
 */
export const findKeyIndex = `
            while hashed_count < cardinality(keys) loop
              hashed_count := hashed_count + 1;
              bucket := ${bucketOf("keys[hashed_count]")};
              next_in_bucket[hashed_count] := buckets[bucket];
              buckets[bucket] := hashed_count;
            end loop;
            key_index := buckets[${bucketOf("new_key")}];
            while keys[key_index] <> new_key loop
              key_index := next_in_bucket[key_index];
            end loop;`

/** Adds `new_key` with an absent cell, and sets `key_index` to its index. */
export const addKey = (version = "0"): string => `
              keys := array_append(keys, new_key);
              key_index := cardinality(keys);
              cell_versions[key_index] := ${version};`

/**
 * Sets `key_index` to the index of `new_key`. If the key is not in `keys` yet, adds it with the cell at index `n` of
 * the `loaded_` arrays.
 */
export const keyIndexOfLoaded = `${findKeyIndex}
            if key_index is null then${addKey("loaded_versions[n]")}
              cell_values[key_index] := loaded_values[n];
              cell_rows[key_index] := loaded_rows[n];
            end if;`

/**
 * The version with which the cell at the key index `s` is saved. `cell_versions` gets the new version only when the
 * current request is committed, so a cell that this request has written is saved with the next version.
 */
const savedVersion = "case when last_writes[s] >= first_write then current_version + 1 else cell_versions[s] end"

/** Saves the last write of each key. A row that was loaded needs no second search of the index. */
export const saveCells = (schema: string): string => `
    -- An earlier save of this batch has moved or deleted some rows, so look up their addresses again.
    if is_saved is not null then
      for w in saved_count + 1 .. written_count loop
        continue when is_saved[written_indexes[w]] is not true;
        is_saved[written_indexes[w]] := false;
        saved_key := keys[written_indexes[w]];
        saved_row := ${findCell(schema, "ctid", "saved_key")};
        cell_rows[written_indexes[w]] := saved_row;
      end loop;
    end if;
    select array_agg(s) filter (where cell_values[s] is null),
      array_agg(s) filter (where cell_values[s] is not null and cell_rows[s] is not null),
      array_agg(s) filter (where cell_values[s] is not null and cell_rows[s] is null)
    into deleted_indexes, updated_indexes, inserted_indexes
    from (select w, written_indexes[w] as s from generate_series(saved_count + 1, written_count) w) u where last_writes[s] = w;
    if deleted_indexes is not null then
      delete from ${schema}.cells where ctid = any (array(select cell_rows[s] from unnest(deleted_indexes) s));
    end if;
    if updated_indexes is not null then
      update ${schema}.cells t set ${replaceCell(savedVersion, "cell_values[s]")}
      from unnest(updated_indexes) s where t.ctid = cell_rows[s];
    end if;
    if inserted_indexes is not null then
      insert into ${schema}.cells
      select head.id, keys[s], ${savedVersion}, cell_values[s], current_version from unnest(inserted_indexes) s;
    end if;`

/** Makes sure that the table has all writes so far from the key `first` up to `end_key`. */
export const saveCellsFrom = (schema: string, first: string): string => `
          must_save := written_count - saved_count > ${maxUnsavedWrites};
          for w in saved_count + 1 .. written_count loop
            exit when must_save;
            must_save := keys[written_indexes[w]] >= ${first} and keys[written_indexes[w]] < end_key;
          end loop;
          if must_save then${saveCells(schema)}
            for w in saved_count + 1 .. written_count loop
              is_saved[written_indexes[w]] := true;
            end loop;
            saved_count := written_count;
          end if;`
