/**
 * Lets the PostgreSQL store write a large value only once. `LargeValues` picks such values in the process, and the rest
 * of this file is the SQL that stores, reads and deletes them. The value gets a row of its own, and its cell and the
 * log have a *reference* to that row. So a take, a deletion and the log copy only references.
 *
 * These rows are in the table `cells`, too. Their column `store` is the id of their store minus 1. So no dump,
 * `TRUNCATE` or subscription can separate a cell from its value.
 *
 * At most one cell has each reference. The batch that removes a reference from the cells lists it as `freed` in its row
 * of the log. The value is deleted together with that row of the log.
 */
import { randomFillSync } from "node:crypto"
import type { Value } from "@weft/domain/core/values/Value"
import { codecBytes } from "@weft/domain/core/values/ValueCodec"
import { asParam } from "./columns.ts"

/**
 * The largest value that stays in its cell, in bytes. The limit is high, because a row of its own takes about 250 more
 * bytes for as long as the cell exists, and each read must look it up. It can't be higher, because PostgreSQL
 * compresses a row of more than 2 kB, or moves its value to another table.
 */
const maxInlineBytes = 1800

/**
 * The same limit for values that are soon deleted again: jobs and appended items. For these, the space does not matter,
 * but the bytes that they cause in PostgreSQL's write-ahead log do. A row of its own adds about 330 bytes there. But
 * without such a row, the value of an item is written three times, and that of a job six times.
 */
const maxShortLivedBytes = 256

/**
 * A reference consists of the byte `referenceTag`, the time (6 bytes), 8 random bytes for its batch, its index in that
 * batch (4 bytes), and the size of its value (4 bytes). The time keeps new rows together in the index. A value that
 * itself begins with `referenceTag` would look like a reference, so it always gets a row of its own.
 */
const referenceTag = 0xff
const offsets = { time: 1, random: 7, index: 15, size: 19, end: 23 }

/** The large values of one call. */
export class LargeValues {
  private readonly references: Array<Uint8Array> = []
  private readonly values: Array<Uint8Array> = []

  /** Returns what the cell gets: the bytes of the value, or a new reference. */
  store({ bytes }: Value, isAppended = false): Uint8Array {
    const isShortLived = isAppended || bytes[0] === codecBytes.job
    if (bytes.length <= (isShortLived ? maxShortLivedBytes : maxInlineBytes) && bytes[0] !== referenceTag)
      return asParam(bytes)
    const reference = Buffer.from(this.references[0] ?? firstReference())
    reference.writeUInt32BE(this.references.length, offsets.index)
    reference.writeUInt32BE(bytes.length, offsets.size)
    this.references.push(asParam(reference))
    this.values.push(asParam(bytes))
    return asParam(reference)
  }

  /** The arguments `large_references` and `large_values`. They are null in most calls. */
  get params(): ReadonlyArray<unknown> {
    return this.values.length === 0 ? [null, null] : [this.references, this.values]
  }
}

const firstReference = (): Buffer => {
  const reference = Buffer.alloc(offsets.end, referenceTag)
  reference.writeUIntBE(Date.now(), offsets.time, offsets.random - offsets.time)
  return randomFillSync(reference, offsets.random, offsets.index - offsets.random)
}

/** All references are at or above this, and all values in cells are below it. */
const lowestReference = `'\\x${referenceTag.toString(16)}'::bytea`

/**
 * Returns SQL for the number under which `cells` has the large values of a store. The two lowest bits of a store's id
 * are always 1, so this number is never the id of another store.
 */
export const largeValuesIdOf = (id: string): string => `${id} - 1`

const largeRowCondition = (reference: string): string => `store = ${largeValuesIdOf("head.id")} and key = ${reference}`

/** Returns SQL for the size of a value, in bytes. `stored` is what a cell or the log has: the value or a reference. */
export const sizeOf = (stored: string): string => `case when ${stored} >= ${lowestReference}
      then ('x' || encode(substr(${stored}, ${offsets.size + 1}), 'hex'))::bit(32)::int else length(${stored}) end`

/**
 * Returns SQL for the value itself, where `stored` may be a reference. `stored` must be qualified by its table, as in
 * `c.value`. `otherwise` are expressions to try if the reference has no row.
 */
export const valueOf = (schema: string, stored: string, ...otherwise: ReadonlyArray<string>): string => {
  const sources = [`(select value from ${schema}.cells where ${largeRowCondition(stored)})`, ...otherwise]
  return `case when ${stored} >= ${lowestReference}
      then coalesce(${sources.join(", ")}, ${schema}.lost_value(${stored})) else ${stored} end`
}

/** Whether an array of stored values has a reference. */
export const hasReference = (array: string): string => `${lowestReference} <= any (${array})`

/** An array of stored values, with the value itself for each reference. `otherwise` may name the element as `t.stored`. */
export const valuesOf = (schema: string, array: string, ...otherwise: ReadonlyArray<string>): string =>
  `array(select ${valueOf(schema, "t.stored", ...otherwise)} from unnest(${array}) t(stored))`

/**
 * Replaces the references in `taken_values` by their values. A request may take a value that it has just set itself.
 * That value has no row, so it is looked up in the arguments of the call.
 */
export const resolveTakenValues = (schema: string): string => `
  if ${hasReference("taken_values")} then
    taken_values := ${valuesOf(schema, "taken_values", "large_values[array_position(large_references, t.stored)]")};
  end if;`

/**
 * Stores the large values of the committed requests, and sets `freed_references` and `freed_bytes`. `remaining` is an
 * array with the values that the changed cells have after the batch.
 *
 * `is true` makes PostgreSQL use a hash table instead of a loop over both arrays. `on conflict` is for a batch that was
 * sent twice: its first copy may have stored a value already, which a take of this copy now moves.
 */
export const saveLargeValues = (schema: string, remaining: string): string => `
    if large_references is not null then
      insert into ${schema}.cells
      select ${largeValuesIdOf("head.id")}, l.reference, current_version, l.value
      from (select unnest(large_references) as reference, unnest(large_values) as value) l
      where (l.reference in (select unnest(new_values))) is true
      on conflict do nothing;
    end if;
    if ${hasReference("old_values")} then
      select array_agg(f.stored), sum(${sizeOf("f.stored")}) into freed_references, freed_bytes
      from (select v from unnest(old_values) v where v >= ${lowestReference} except select unnest(${remaining})) f(stored);
    end if;`

/** A statement that deletes the values whose references a query returns. */
export const deleteLargeValues = (schema: string, references: string): string =>
  `delete from ${schema}.cells where ctid = any (array(
        select (select ctid from ${schema}.cells where ${largeRowCondition("r.reference")}) from (${references}) r(reference)
      ))`

/** A query for the references that no cell has. It reads the whole store. */
export const unusedReferences = (schema: string): string =>
  `select key from ${schema}.cells where store = ${largeValuesIdOf("head.id")}
        except select value from ${schema}.cells where store = head.id and value >= ${lowestReference}`

export const lostValueSql = (schema: string): string => `
-- Fails a call that needs a large value whose row is gone.
create or replace function ${schema}.lost_value(reference bytea) returns bytea language plpgsql stable as $$
begin
  raise 'the table "cells" lacks the row with the key %', reference using errcode = 'data_corrupted';
end $$;
`
