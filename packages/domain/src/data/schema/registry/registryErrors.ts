/** The errors and warnings of `SchemaRegistry.ts`. */
import { corrupt, limitExceeded, schemaMismatch, unavailable, undecodable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { format, formatEntry } from "../../../core/keys/KeyDecode.ts"
import { maxSchemaNumber } from "../../../core/values/ValueCodec.ts"
import { mismatchOf } from "./Comparison.ts"
import * as SchemaCells from "./SchemaCells.ts"

export const beingImported = (name: string): StoreError =>
  unavailable(
    `An import of ${JSON.stringify(name)} is not complete, so that collection may have only a part of its data. Nothing was read or written. ` +
      "Try again when it has finished. If it has failed or was killed, run it again, or drop the collection",
    { code: "Resetting" }
  )

export const beingDropped = (name: string, { importing, isReset }: SchemaCells.History): StoreError => {
  if (importing !== undefined) return beingImported(name)
  const message = `Collection ${JSON.stringify(name)} is being dropped, and a part of it is gone. Nothing was read or written. If a drop or a reset was interrupted, run it again`
  return isReset === true
    ? unavailable(message, { code: "Resetting" })
    : schemaMismatch(message, { collection: name, code: "Dropped" })
}

export const unknownFieldsWarning = (label: string, fields: ReadonlyArray<string>): string =>
  `${label} has fields that this process does not know: ${fields.join(", ")}. Its writes keep them with their key, but its changed copies lack them. ` +
  "That is expected during a deploy. After a rollback, Migrations.migrate ends this warning once no value has them. For work that waits, see `weft problems`"

export const cannotRecord = (name: string): StoreError =>
  mismatchOf(
    name,
    `Collection ${JSON.stringify(name)} has a new migration, and its old values also match the new Schema. The store must record that, or a later release could read them unconverted. ` +
      "This user may only read. Nothing was read or written. Use the collection once with this release, as a user who may write to it"
  )

export const fromBeforeRestore = (key: Key): StoreError =>
  undecodable(
    `This value of ${formatEntry(key)} is from before the store was restored, and its Schema is no longer known. Read the collection again`,
    { key: format(key) }
  )

export const missingSchema = (name: string, number: number): StoreError =>
  corrupt(
    `A value of ${JSON.stringify(name)} was written under schema number ${number}, which is missing from the store. The value is unchanged`,
    { key: format(SchemaCells.schemaKey(name, number)) }
  )

export const tooManySchemas = (name: string, actual: number): StoreError =>
  limitExceeded(
    `Collection ${JSON.stringify(name)} already has ${maxSchemaNumber} schemas, which is the maximum. Nothing was written. Copy its values to a new collection`,
    { limit: "schemasPerCollection", max: maxSchemaNumber, actual }
  )
