/**
 * Implements `toSql` of a job queue: makes the SQL statement that adds a job, after the checks that `add` would make.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import { schemaNumberOf } from "../../../core/values/ValueCodec.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import { outsideTransactions } from "../../../stm/context/outsideTransactions.ts"
import { checkOptions } from "../operations/addJobs.ts"
import type { JobQueue } from "../operations/JobQueue.ts"
import { invalidJobInput, tagOf } from "../stored/newJob.ts"
import type { AddOptions, SqlCall } from "../types/AddTypes.ts"
import { encodeOptions, type RowCodec } from "./RowCodec.ts"
import { fingerprintOfRegistered } from "./schemas.ts"

/**
 * Finds the escapes that `jsonb` refuses: NUL, and a lone surrogate. `JSON.stringify` never escapes a complete
 * surrogate pair.
 */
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
    return yield* invalidJobInput(`\`toSql\` needs a PostgresBackend store, not "${capabilities.name}". Use \`add\``)
  if (options.children !== undefined)
    return yield* invalidJobInput(
      `\`toSql\` takes no \`children\`, because a child could be done and gone before its parent arrives in ${JSON.stringify(base.name)}. Add the flow with \`add\`, in a \`PostgresTx\` if it must commit with your SQL`
    )
  const encode = base.operation("toSql", (tx) => {
    const { trace } = checkOptions(queue, tx, options)
    const encoded = base.values.encode(tx, value, queue.cells.jobs)
    // A value that was read from a newer release and is unchanged keeps its bytes. The row must then name that newer
    // Schema.
    const number = schemaNumberOf(encoded.bytes)
    const newer = number === base.values.registerSchema(tx) ? undefined : base.registration.schemaWithTag(tx, number)
    // The relay does not decode the value, so the row must carry the job's default name: the `_tag` of the value.
    const named = { ...options, name: options.name ?? tagOf(value) }
    return encodeOptions(
      named,
      trace,
      newer === undefined ? codec.fingerprint : fingerprintOfRegistered(newer),
      encoded
    )
  })
  // Encoding the queue's first value registers its Schema in the store. The statement may still run after a transaction
  // around this call has failed. So `encode` commits in a transaction of its own.
  const json = [yield* codec.encodeValue(base.name, value), yield* outsideTransactions(encode)] as const
  if (json.some((text) => unstorable.test(text)))
    return yield* invalidJobInput(
      `A job of ${JSON.stringify(base.name)} has a string with a NUL character or a lone surrogate, which PostgreSQL's jsonb can't hold`
    )
  const { strings, values } = inbox.call(base.name, ...json)
  return {
    text: strings.reduce((text, next, i) => `${text}$${i}${next}`),
    values: [...values],
    strings: Object.assign([...strings], { raw: strings })
  }
})
