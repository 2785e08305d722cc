/** Makes the SQL statement that adds a job, after the checks that `add` would make. */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { StoreShape } from "../../transaction/engine/StoreKey.ts"
import { checkOptions } from "../operations/addJobs.ts"
import type { JobQueue } from "../operations/JobQueue.ts"
import { invalidJobInput } from "../stored/newJob.ts"
import type { AddOptions, SqlCall } from "../types/AddTypes.ts"
import type { RowCodec } from "./RowCodec.ts"

/** Finds the escapes that `jsonb` refuses: a zero, and half of a character. `JSON.stringify` escapes no whole one. */
const unstorable = /(?<!\\)(?:\\\\)*\\u(?:0000|d[89a-f])/

export const toSql = Effect.fnUntraced(function* <A>(
  queue: JobQueue<A>,
  codec: RowCodec<A>,
  value: A,
  options: AddOptions = {}
): Effect.fn.Return<SqlCall, StoreError, any> {
  const { base } = queue
  const { engine }: StoreShape = yield* base.store
  const { capabilities, inbox } = engine.backend
  if (inbox === undefined)
    return yield* invalidJobInput(`\`toSql\` needs a store of PostgresBackend, not "${capabilities.name}". Use \`add\``)
  const json = [
    yield* codec.encodeValue(base.name, value),
    yield* base.operation("toSql", (tx) => codec.encodeOptions(options, checkOptions(queue, tx, options).trace))
  ] as const
  if (json.some((text) => unstorable.test(text)))
    return yield* invalidJobInput(
      `A job of ${JSON.stringify(base.name)} has a string with a zero or half of a character, which PostgreSQL's jsonb can't hold`
    )
  const { strings, values } = inbox.call(base.name, ...json)
  return {
    text: strings.reduce((text, next, i) => `${text}$${i}${next}`),
    values: [...values],
    strings: Object.assign([...strings], { raw: strings })
  }
})
