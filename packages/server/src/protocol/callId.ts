/**
 * The idempotency key of an RPC call that writes. It lets a server recognize a retried call, so that the call takes
 * effect once.
 *
 * A client numbers its calls within a series. It begins the next call of a series when it no longer needs the result of
 * the last one. So a server keeps only one result for each series.
 */
import * as Effect from "effect/Effect"
import type { Headers } from "effect/http/Headers"
import { commitUnknown, invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

export interface CallId {
  readonly series: string
  /** From 1. */
  readonly sequence: number
}

/** How long servers keep a result, in milliseconds. */
export const deduplicationMillis = 3_600_000

const header = "weft-call"

export const toHeaders = ({ sequence, series }: CallId): Record<string, string> => ({
  [header]: `${series}:${sequence}`
})

export const hasCallId = (headers: Readonly<Record<string, string>>): boolean => header in headers

/** Returns the id of a call. `undefined` for clients that send none. Their calls may take effect twice. */
export const fromHeaders = (headers: Headers): CallId | undefined | StoreError => {
  const text = headers[header]
  if (text === undefined) return undefined
  const match = /^([\w-]{1,64}):(\d{1,15})$/.exec(text)
  if (match !== null) return { series: match[1]!, sequence: Number(match[2]) }
  const message = `The header ${header} must be series:number, not ${JSON.stringify(text.slice(0, 100))}. Nothing was done`
  return invalidInput(message)
}

/** The error for a copy of a call that arrives when its caller has the result, or has given up. */
export const late = ({ sequence, series }: CallId): Effect.Effect<never, StoreError> =>
  Effect.fail(
    commitUnknown(`Call ${sequence} came after its client had its response or had given it up. This copy did nothing`, {
      client: series,
      sequence
    })
  )
