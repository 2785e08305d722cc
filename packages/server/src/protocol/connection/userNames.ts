/**
 * Gives each user one name, under which servers keep its permissions, outcomes, sessions and limits. Pure.
 *
 * | user | name |
 * |---|---|
 * | with a token or a certificate | `ada` |
 * | of a login without a name | `login:ada` |
 * | of the login `staff` | `login/staff:ada` |
 * | anonymous | `login:`, `login/staff:` |
 *
 * End users may choose their own names, so a name must not be ambiguous. A login's name has no colon, so the first
 * colon ends the prefix. Servers refuse a token or a certificate whose name has such a prefix.
 */

/** Keys can't hold ill-formed Unicode, so two such names could get the same key. */
const isName = (name: unknown, maxLength: number): name is string =>
  typeof name === "string" && name !== "" && name.length <= maxLength && name.isWellFormed()

export const isValidLoginName = (name: unknown): boolean => isName(name, 64) && !name.includes(":")

/** Whether `authenticate` may return this as `user`. */
export const isValidEndUser = (user: unknown): boolean => isName(user, 256)

/** Whether a user with a token or a certificate may have this name. */
export const isValidUser = (name: string): boolean => isName(name, Number.POSITIVE_INFINITY) && !isEndUser(name)

/** `user` is empty for the anonymous user, who stands for all callers who have not logged in. */
export const nameOfEndUser = ({ name }: { readonly name: string | undefined }, user: string): string =>
  name === undefined ? `login:${user}` : `login/${name}:${user}`

export const isEndUser = (name: string | undefined): boolean => name !== undefined && /^login(\/[^:]+)?:/.test(name)

export const isAnonymous = (name: string | undefined): boolean => name !== undefined && /^login(\/[^:]+)?:$/.test(name)
