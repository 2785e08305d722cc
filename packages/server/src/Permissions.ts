/**
 * The permissions of a server's users, and the audit log of their changes. Both are ordinary collections of the served
 * store, which only administrators can use.
 *
 * ```ts
 * yield* Permissions.permissions.set("shop", { read: ["prices"], write: ["orders", "stock*"] })
 * ```
 *
 * The server checks the permissions within each commit. So a revocation takes effect with the next commit. The end
 * users of an application get their permissions from `Login`.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"
import { isAnonymous } from "./protocol/connection/userNames.ts"
import { noUser, visibleCaller } from "./auth/visibleCaller.ts"

export { Entry } from "./auth/needs.ts"
export { audit, Commit, permissions } from "./auth/Permissions.ts"

/**
 * The name of the user who calls a function or a query, as in `permissions`. The end user `ada` is `login:ada`,
 * or `login/staff:ada` if its login has the name `staff`.
 *
 * - Errors: `Unauthenticated` for a visitor without a login, a client of a server without users, or an administrator.
 * - Cost: no read. But a live query that asks for it runs once for each reader, instead of once for all.
 */
export const User: Effect.Effect<string, StoreError> = Effect.flatMap(visibleCaller, ({ user }) =>
  user === undefined || isAnonymous(user) ? noUser : Effect.succeed(user)
)
