/**
 * Writes the call of `commit_with_sql` as SQL without parameters, and reads its result, for `DriverTransaction.ts`.
 * Pure.
 *
 * The call and `COMMIT` must be one message, and clients such as `pg` and Prisma can't send parameters with two
 * statements. But the server logs the text of each message that fails, as this one does at a conflict. So an earlier
 * message puts the keys and values into a setting of the transaction, and the call refers to them.
 */
import { asBuffer } from "../../../shared/bytes.ts"
import type { CommitRow } from "../../PostgresStore.ts"
import type { Call } from "../StoreInDatabase.ts"

const quoted = (text: string): string => `E'${text.replace(/['\\]/g, "$&$&")}'`

const byteaElement = (bytes: Uint8Array | null): string =>
  bytes === null ? "null" : `"\\\\x${asBuffer(bytes).toString("hex")}"`

interface CallAsText {
  /** The statements of the earlier message. */
  readonly staging: ReadonlyArray<string>
  /**
   * A `FROM` list that makes the call, with its result as `r`. It yields no row if the body has ended the transaction,
   * because the setting is then gone.
   */
  readonly source: string
}

export const callAsText = ([sql, params]: Call): CallAsText => {
  const staged: Array<Uint8Array | null> = []
  const argumentOf = (param: unknown): string => {
    if (param === null) return "null"
    if (param instanceof Uint8Array) return `staged[${staged.push(param)}]`
    if (!Array.isArray(param)) return quoted(String(param))
    const first = staged.length + 1
    for (const each of param) staged.push(each)
    return `staged[${first}:${staged.length}]`
  }
  const args = params.map(argumentOf)
  const call = sql.replace(/\$(\d+)/g, (_, position: string) => args[Number(position) - 1]!)
  const setting = "current_setting('weft.staged', true)"
  return {
    staging: [
      `select set_config('weft.staged', ${quoted(`{${staged.map(byteaElement).join(",")}}`)}, true) is null`,
      // These decide how the result is written as JSON.
      "set local bytea_output = hex",
      "set local extra_float_digits = 3"
    ],
    source: `(select ${setting}::bytea[] as staged where ${setting} <> '' offset 0) s, lateral (${call}) r`
  }
}

/**
 * Reads the result of `to_json(r)`. A string in it is either hex-encoded bytes, or a number that JSON can't represent.
 */
export const rowFromJson = (json: string): CommitRow =>
  JSON.parse(json, (_, value: unknown) => {
    if (typeof value !== "string") return value
    return value.startsWith("\\x") ? Buffer.from(value.slice(2), "hex") : Number(value)
  })
