/** The errors for a value whose schema is too new or too old for this process. */
import { undecodable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { atKey, formatEntry } from "../../../core/keys/KeyDecode.ts"

export const listOf = (lines: ReadonlyArray<string>): string => lines.map((line) => `  - ${line}\n`).join("")

export const newerValueError = (
  key: Key,
  number: number,
  why: ReadonlyArray<string>,
  subSchema: string | undefined
): StoreError =>
  undecodable(
    `The value of ${formatEntry(key)} was written under another schema (number ${number}), and this process cannot read it:\n${listOf(why)}` +
      "It is unchanged, and during a deploy it only waits for the new release. Read it with the application that wrote it, or add a Migrations.migrationBack from its Schema" +
      (subSchema === undefined
        ? ". If that release is gone, you can also overwrite or remove the value (in a map, with removeMany)"
        : ` to \`${subSchema}Migrations\``) +
      ". If this release is the later one, and allows fewer values, add a Migrations.migration from that Schema instead",
    { ...atKey(key), newerSchema: number }
  )

export const unmigratedValueError = (
  key: Key,
  number: number,
  why: ReadonlyArray<string>,
  details: string
): StoreError =>
  undecodable(
    `An old process wrote the value of ${formatEntry(key)} after the others were migrated (schema number ${number}):\n${listOf(why)}${details}` +
      "It is unchanged. Stop the old process, put the migration back, and run Migrations.migrate again. Or overwrite the value, or delete it with Migrations.removeUnreadable",
    atKey(key)
  )
