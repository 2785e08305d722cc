/**
 * Lets the PostgreSQL store write a large value only once. `LargeValues` picks such values in the process, and the rest
 * of this file is the SQL that stores, reads and deletes them. The value gets a row of its own, and its cell and the
 * log have a *reference* to that row. So a take, a deletion and the log copy only references.
 *
 * These rows are in the table `cells`, under the number before that of their store. So no dump, `TRUNCATE` or subscription
 * can separate a cell from its value. At most one cell has each reference. The batch that removes the reference from the
 * cells lists it as `freed` in its row of the log, and the value is deleted together with that row.
 */
import { randomFillSync } from "node:crypto"
import type { Value } from "@weft/domain/core/values/Value"
import { codecBytes } from "@weft/domain/core/values/ValueCodec"
import { asParam } from "./columns.ts"

/**
 * The largest value that stays in its cell, in bytes. A second row takes about 250 bytes for as long as its cell stays,
 * and each read must look it up. So most values are in their cell. PostgreSQL would compress a row of more than 2 kB,
 * or move its value to another table.
 */
const maxInlineBytes = 1800

/**
 * The limit in a cell for values that are soon deleted again: jobs and appended items. Only the WAL that they cause
 * counts. A row of its own costs about 330 bytes of WAL. Without such a row, an item is written three times, and a job
 * six times.
 */
const maxPassingBytes = 256

/**
 * A reference has the byte `mark`, the time (6 bytes), 8 random bytes of its batch, its index there (4), and the size of its
 * value (4). The time keeps new rows together in the index. A value that begins with `mark` gets a row, however small it is.
 */
const mark = 0xff
const offsets = { time: 1, random: 7, index: 15, size: 19, end: 23 }

/** The large values of one call. */
export class LargeValues {
  private readonly references: Array<Uint8Array> = []
  private readonly values: Array<Uint8Array> = []

  /** Returns what the cell gets: the bytes of the value, or a new reference. */
  store({ bytes }: Value, isAppended = false): Uint8Array {
    const isPassing = isAppended || bytes[0] === codecBytes.job
    if (bytes.length <= (isPassing ? maxPassingBytes : maxInlineBytes) && bytes[0] !== mark) return asParam(bytes)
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
  const reference = Buffer.alloc(offsets.end, mark)
  reference.writeUIntBE(Date.now(), offsets.time, offsets.random - offsets.time)
  return randomFillSync(reference, offsets.random, offsets.index - offsets.random)
}

/** All references are at or above this, and all values in cells are below it. */
const lowestReference = `'\\x${mark.toString(16)}'::bytea`

/** The number under which `cells` has the large values of a store. The id of a store ends with two bits of 1. */
export const largeStoreOf = (id: string): string => `${id} - 1`

const ownRow = (reference: string): string => `store = ${largeStoreOf("head.id")} and key = ${reference}`

/** The bytes of the value that a cell or the log has as `stored`. */
export const sizeOf = (stored: string): string => `case when ${stored} >= ${lowestReference}
      then ('x' || encode(substr(${stored}, ${offsets.size + 1}), 'hex'))::bit(32)::int else length(${stored}) end`

/** The value itself. `stored` must name its table. `otherwise` are further places to look for a large one. */
export const valueOf = (schema: string, stored: string, ...otherwise: ReadonlyArray<string>): string => {
  const places = [`(select value from ${schema}.cells where ${ownRow(stored)})`, ...otherwise]
  return `case when ${stored} >= ${lowestReference}
      then coalesce(${places.join(", ")}, ${schema}.lost_value(${stored})) else ${stored} end`
}

/** Whether an array of stored values has a reference. */
export const hasReference = (array: string): string => `${lowestReference} <= any (${array})`

/** An array of stored values, with the value itself for each reference. `otherwise` may name the element as `t.stored`. */
export const valuesOf = (schema: string, array: string, ...otherwise: ReadonlyArray<string>): string =>
  `array(select ${valueOf(schema, "t.stored", ...otherwise)} from unnest(${array}) t(stored))`

/** Replaces the references in `taken_values`. A request may take a value that it has set itself, which is never stored. */
export const resolveTakenValues = (schema: string): string => `
  if ${hasReference("taken_values")} then
    taken_values := ${valuesOf(schema, "taken_values", "large_values[array_position(large_references, t.stored)]")};
  end if;`

/**
 * Stores the large values of the committed requests, and sets `freed_references` and `freed_bytes`. `remaining` is an array
 * with the values that the changed cells have after the batch.
 *
 * `is true` makes PostgreSQL use a hash table instead of a loop over both arrays. A value has a row already if an earlier copy
 * of the batch has stored it, and this copy moves it.
 */
export const saveLargeValues = (schema: string, remaining: string): string => `
    if large_references is not null then
      insert into ${schema}.cells
      select ${largeStoreOf("head.id")}, l.reference, current_version, l.value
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
        select (select ctid from ${schema}.cells where ${ownRow("r.reference")}) from (${references}) r(reference)
      ))`

/** A query for the references that no cell has. It reads the whole store. */
export const unusedReferences = (schema: string): string =>
  `select key from ${schema}.cells where store = ${largeStoreOf("head.id")}
        except select value from ${schema}.cells where store = head.id and value >= ${lowestReference}`

export const lostValueSql = (schema: string): string => `
-- Fails a call that needs a large value whose row is gone.
create or replace function ${schema}.lost_value(reference bytea) returns bytea language plpgsql stable as $$
begin
  raise 'the table "cells" lacks the row with the key %', reference using errcode = 'data_corrupted';
end $$;
`
