/**
 * Defines the permissions of a user, and the *needs* of a call: the permissions that it requires. Decides whether
 * permissions cover a need, and builds the error message if not. Pure: `permitted.ts` reads the permissions from the
 * store.
 */
import * as Schema from "effect/Schema"
import type { Part } from "@weft/domain/core/keys/Key"
import { topicTreePrefix } from "@weft/domain/core/locks/CoordinationCells"
import { isAnonymous } from "../protocol/connection/userNames.ts"

/** Collections whose names begin with this belong to the server. No permission covers them, except for the next. */
export const reserved = "weft."

/**
 * The log of `login.disconnect`. A web server may reach its store as a user, so a permission can cover this collection.
 * It must have the full name, so that `*` does not grant it by accident.
 */
export const disconnectLog: string = `${reserved}disconnects`

/** `shop*` stands for all names that start with `shop`, and `*` for all. */
const Names = Schema.Array(Schema.String)

/** What a user may do. In each name, `shop*` stands for all names that start with `shop`, and `*` for all. */
export const Entry = Schema.Struct({
  /** Names of collections. A server with a `login` needs `weft.disconnects` here, which `*` does not match. */
  read: Schema.optionalKey(Names),
  /** Names of collections. Users may also read what they may write. `login.disconnect` needs `weft.disconnects`. */
  write: Schema.optionalKey(Names),
  /**
   * Paths that the user may lock in every mode, with everything below them, such as `/shop`. `tree` is a name. Default:
   * the tree of `Lock.read` and `Lock.write`.
   */
  locks: Schema.optionalKey(
    Schema.Array(Schema.Struct({ tree: Schema.optionalKey(Schema.String), path: Schema.String }))
  ),
  /** Names of mutexes, semaphores, locks with modes, latches, barriers and elections. */
  coordination: Schema.optionalKey(Names),
  /**
   * Names of the functions and live queries of a server, and of the operations of its workflows, such as `Order.start`.
   * These run with the server's permissions.
   */
  functions: Schema.optionalKey(Names)
})

export type Permissions = typeof Entry.Type

/** A permission that a call needs. */
export type Need =
  /**
   * `call` is the tag of the RPC that uses the collection. If it is set, an error names the RPC instead of the
   * collection, because the client may not know the collection's name.
   */
  | {
      readonly kind: "collection"
      readonly name: string
      readonly isWrite: boolean
      readonly call?: string | undefined
    }
  | { readonly kind: "lock"; readonly tree: string; readonly path: ReadonlyArray<Part> }
  | { readonly kind: "coordination"; readonly name: string }
  | { readonly kind: "function"; readonly name: string }

export const noPermissions: Permissions = {}

/** Returns the union of some permissions. */
export const allOf = (permissions: ReadonlyArray<Permissions | undefined>): Permissions => ({
  read: permissions.flatMap((each) => each?.read ?? []),
  write: permissions.flatMap((each) => each?.write ?? []),
  locks: permissions.flatMap((each) => each?.locks ?? []),
  coordination: permissions.flatMap((each) => each?.coordination ?? []),
  functions: permissions.flatMap((each) => each?.functions ?? [])
})

export const defaultTree = "default"

const matches = (permission: string, name: string): boolean =>
  permission.endsWith("*") ? name.startsWith(permission.slice(0, -1)) : name === permission

/**
 * Splits the path of a permission. An application may build that path from a name that a user has chosen. So `.` and
 * `..` are not resolved, and a permission with them covers no lock.
 */
export const stepsOf = (path: string): ReadonlyArray<string> => path.split("/").filter((step) => step !== "")

/** Whether the permissions cover what a call needs. */
export const covers = (permissions: Permissions, need: Need): boolean => {
  const { coordination = [], functions = [], locks = [], read = [], write = [] } = permissions
  if (need.kind === "lock") {
    // The locks of a topic's workers belong to that topic.
    if (need.tree.startsWith(topicTreePrefix))
      return covers(permissions, { kind: "collection", name: need.tree.slice(topicTreePrefix.length), isWrite: true })
    return locks.some(
      ({ path, tree = defaultTree }) =>
        matches(tree, need.tree) && stepsOf(path).every((step, i) => step === need.path[i])
    )
  }
  const isNamedIn = (names: ReadonlyArray<string>) => names.some((permission) => matches(permission, need.name))
  if (need.kind !== "collection") return isNamedIn(need.kind === "function" ? functions : coordination)
  const names = need.isWrite ? write : [...write, ...read]
  if (need.name === disconnectLog) return names.includes(disconnectLog)
  return !need.name.startsWith(reserved) && isNamedIn(names)
}

/**
 * Describes a need for an error: what the user may not do, and which field of `Permissions` would allow it. It does not
 * reveal the name of a collection, unless the client has sent that name itself.
 */
const describe = (need: Need): readonly [what: string, field: keyof Permissions] => {
  if (need.kind === "lock") {
    const path = `/${need.path.map(String).join("/")}`
    return [`lock ${JSON.stringify(path)} in the tree ${JSON.stringify(need.tree)}`, "locks"]
  }
  const name = JSON.stringify(need.name)
  if (need.kind !== "collection")
    return need.kind === "function" ? [`call ${name}`, "functions"] : [`use ${name}`, "coordination"]
  const permission = need.isWrite ? "write" : "read"
  return [
    `${permission} ${need.call === undefined ? name : `the collection of ${JSON.stringify(need.call)}`}`,
    permission
  ]
}

/** Tells a user which permission is missing. */
export const missingPermission = (user: string, need: Need): string => {
  const [what, field] = describe(need)
  if (isAnonymous(user))
    return `A caller without a login may not ${what}. Nothing was read or written. Log in and reconnect`
  return `User ${JSON.stringify(user)} may not ${what}. Nothing was read or written. Ask an administrator for permission ("${field}")`
}

/** Whether the permissions allow anything at all. */
export const allowsAnything = (permissions: Permissions): boolean =>
  Object.values(permissions).some((granted) => granted.length > 0)

/** Whether a user may open sessions. Only writes and locks need one, so a user who may only read gets none. */
export const mayHaveSessions = ({ coordination = [], locks = [], write = [] }: Permissions): boolean =>
  write.length + locks.length + coordination.length > 0
