/**
 * Defines the caller: the principal for whom a server runs a call. Each connection provides its caller. There is no
 * default: a fiber that has lost its context dies at the first check of a permission, instead of passing it.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { invariant } from "@weft/domain/core/invariant"
import type { Identity, Implementation } from "./identity.ts"
import { covers, type Need, type Permissions } from "./needs.ts"
import { nameOfEndUser } from "../protocol/connection/userNames.ts"

/** A caller who needs no permission. It has the administrator's token or certificate, or the server has no users. */
interface Administrator {
  readonly _tag: "Administrator"
  readonly user: undefined
  /** The name of its token or certificate, if that has one. Only the audit log uses it. */
  readonly name?: string | undefined
}

/** A caller with the token or the certificate of a user. Its permissions are in the store. */
interface User {
  readonly _tag: "User"
  readonly user: string
}

/** A caller who has connected through the application's login. */
interface EndUser {
  readonly _tag: "EndUser"
  readonly user: string
  readonly login: Implementation<unknown>
  /** `undefined` for nobody: a caller who has not logged in. */
  readonly identity: Identity | undefined
  /** The permissions that the login grants. The user's entry in the store may add more. */
  readonly permissions: Permissions
  /** Checks whether the login is still valid. Set if `login.disconnect` could end it (`confirmation.ts`). */
  readonly confirm?: Effect.Effect<boolean> | undefined
}

/** `user` is the name under which the caller has its limits, sessions and stored calls. */
export type Caller = Administrator | User | EndUser

/** A caller whose permissions the server checks. */
export type Restricted = User | EndUser

export const Caller = Context.Service<Caller>("@weft/server/Caller")

export const administrator: Caller = { _tag: "Administrator", user: undefined }

export const administratorNamed = (name: string | undefined): Caller => ({
  _tag: "Administrator",
  user: undefined,
  name
})

export const userNamed = (user: string): Caller => ({ _tag: "User", user })

/** Makes the caller for an end user. Its name gets the prefix of its login (`userNames.ts`). */
export const endUserOf = (
  login: Implementation<unknown>,
  identity: Identity | undefined,
  confirm?: EndUser["confirm"]
): Caller => ({
  _tag: "EndUser",
  user: nameOfEndUser(login, identity?.user ?? ""),
  login,
  identity,
  permissions: login.permissionsOf(identity),
  confirm
})

/** Throws if the fiber, or whatever has this context, has no caller. */
export const callerOf = ({ context }: Pick<Fiber.Fiber<unknown, unknown>, "context">): Caller => {
  const caller = Context.getOrUndefined(context, Caller)
  invariant(caller !== undefined, "each call of a server has a caller")
  return caller
}

/** Dies if there is no caller. */
export const currentCaller: Effect.Effect<Caller> = Effect.withFiber((fiber) => Effect.succeed(callerOf(fiber)))

/**
 * Whether the caller's login grants all the required permissions (`needs.ts`). Such permissions last as long as the
 * connection, so nothing watches them.
 */
export const isGranted = (caller: Restricted, needs: ReadonlyArray<Need>): boolean =>
  caller._tag === "EndUser" && needs.every((need) => covers(caller.permissions, need))
