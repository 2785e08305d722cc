/**
 * How a client tells a server the order of its writes. The writes of one client to one collection, or its calls of one
 * function, form a pipeline. The client sends them in order (`client/calls/SendQueue.ts`), and the server commits them in
 * that order (`serve/calls/PipelinedCall.ts`).
 */

export const orderHeader = "weft-order"

export interface Order {
  /** The random id of the pipeline. */
  readonly pipeline: string
  /** The call's sequence number, which rises with each call of the pipeline. */
  readonly number: number
  /** The number of the latest earlier call that is still pending in the client, or 0. */
  readonly previous: number
  /** Whether an earlier call has ended without an outcome. A copy of that call may still arrive. */
  readonly followsUnknown: boolean
  /** Whether the pipeline is a browser client's queue of mutations (`mutations.ts`). */
  readonly isMutation?: boolean | undefined
}

export const orderToText = ({ followsUnknown, isMutation, pipeline, number, previous }: Order): string =>
  `${pipeline}:${number}:${previous}${isMutation ? "!" : followsUnknown ? "?" : ""}`

export const isOrderOfMutation = ([header, text]: readonly [string, string]): boolean =>
  header === orderHeader && text.endsWith("!")

/** Returns `undefined` for a call that has no order. */
export const orderOf = (text: string | undefined): Order | undefined => {
  const match = text === undefined ? null : /^([\w-]{1,64}):(\d{1,15}):(\d{1,15})([?!]?)$/.exec(text)
  if (match === null) return undefined
  return {
    pipeline: match[1]!,
    number: Number(match[2]),
    previous: Number(match[3]),
    followsUnknown: match[4] === "?",
    isMutation: match[4] === "!"
  }
}
