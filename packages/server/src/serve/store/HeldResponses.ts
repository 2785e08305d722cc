/**
 * Keeps the response to a large read until its client asks for the chunks, so that the server need not read twice. A
 * response that is gone costs only the second read.
 */
import * as Effect from "effect/Effect"
import * as FiberSet from "effect/FiberSet"
import type { ServerClient } from "effect/rpc/Rpc"
import { maxReadCalls, type ReadResponse } from "../../protocol/store/readChunks.ts"

/** How long a response waits for a client that may have been interrupted, in milliseconds. */
const heldMillis = 10_000

export const make = Effect.map(FiberSet.makeRuntime<never, void, never>(), (fork) => {
  const byClient = new WeakMap<ServerClient, Map<string, ReadResponse>>()
  return {
    /**
     * Keeps a response, and returns the name by which the client fetches it. It is random, because the client may
     * present it on its next connection.
     */
    hold: (client: ServerClient, response: ReadResponse): string => {
      const held = byClient.get(client) ?? new Map<string, ReadResponse>()
      byClient.set(client, held)
      if (held.size >= maxReadCalls) held.delete(held.keys().next().value!)
      const ticket = crypto.randomUUID()
      held.set(ticket, response)
      fork(Effect.map(Effect.sleep(heldMillis), () => void held.delete(ticket)))
      return ticket
    },
    /** Only the connection that has read a response can take it, and only once. */
    take: (client: ServerClient, ticket: string): ReadResponse | undefined => {
      const response = byClient.get(client)?.get(ticket)
      byClient.get(client)?.delete(ticket)
      return response
    }
  }
})
