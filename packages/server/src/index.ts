/**
 * The main entry of `@weft/server`: collections over RPC, for servers and clients. `Client` needs Node, so the field
 * `browser` of package.json leaves it out of a bundle for browsers. Browser clients use `BrowserClient`.
 */
export * as Api from "./Api.ts"
export * as Client from "./Client.ts"
export * as Collections from "./Collections.ts"
export * as Live from "./Live.ts"
export * as Login from "./Login.ts"
export * as Paging from "./Paging.ts"
export * as ServerFunction from "./ServerFunction.ts"
export * as ServerQuery from "./ServerQuery.ts"
