/** The main entry of `@weft/server`: collections over RPC, for servers and clients. */
export * as Collections from "./Collections.ts"
export * as ServerFunction from "./ServerFunction.ts"
export * as ServerQuery from "./ServerQuery.ts"
export type { Client, Rpcs, Services } from "./collections/kinds.ts"
export { Remote, type RemoteOptions } from "./client/Remote.ts"
