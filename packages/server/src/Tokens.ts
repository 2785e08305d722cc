/**
 * Generates tokens for the clients of a server, and the hashes that the server stores in their place.
 *
 * ```ts
 * const token = yield* Tokens.generate // for the client
 * const server = StoreServer.layer({ users: { shop: Tokens.hash(token) } })
 * ```
 */
export { type Accepted, generate, hash } from "./auth/Tokens.ts"
