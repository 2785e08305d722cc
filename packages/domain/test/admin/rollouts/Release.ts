/** The releases of an application with a map of users, and what each index must contain. */
import { Schema } from "effect"
import { DMap, Migrations } from "../../../src/index.ts"

export type User = Readonly<Record<string, any>>

export interface Release {
  /** Selects the name and the offset of a second field that holds a user's points. */
  readonly era: number
  /** The `storedVersion` of its Schema. */
  readonly version?: number | undefined
  readonly optional: ReadonlyArray<string>
  /** Besides the unique index `email` and the total `teams`: `amount`, names of optional fields, and `site1`, `site2`... */
  readonly indexes: ReadonlyArray<string>
  /** The releases from which a migration, or a reverse migration, leads to this one. */
  readonly from?: Release | undefined
  readonly backFrom?: Release | undefined
}

export const emailOf = (id: number) => `user${id}@example.org`

export const teams = [0, 1, 2]

/** Each update raises the points, which changes all index keys but the email. */
export const userOf = ({ era }: Release, id: number, points: number): User => ({
  email: emailOf(id),
  site: `https://example.org/${id}/${points}`,
  team: (id + points) % teams.length,
  points,
  [`amount${era}`]: points + era
})

const schemaOf = ({ era, optional, version }: Release): Schema.Codec<any> =>
  Schema.Struct({
    email: Schema.String,
    site: Schema.String,
    team: Schema.Int,
    points: Schema.Int,
    [`amount${era}`]: Schema.Int,
    ...Object.fromEntries(optional.map((name) => [name, Schema.optionalKey(Schema.String)]))
  }).annotate({ storedVersion: version })

const converter =
  (from: Release, to: Release) =>
  ({ [`amount${from.era}`]: amount, ...rest }: User): User => {
    if (rest["points"] < 0) throw new RangeError("negative points")
    return { ...rest, [`amount${to.era}`]: amount - from.era + to.era }
  }

/** Returns the keys of a user in an index. Throws for a site that is no URL. */
export const keysIn = ({ era }: Release, index: string, user: User): Array<string> => {
  if (index === "amount") return [String(user[`amount${era}`])]
  if (!index.startsWith("site")) return index in user ? [user[index]] : []
  if (!user["site"].startsWith("https:")) throw new TypeError("no URL")
  return [user["site"]]
}

export const usersOf = (release: Release) => {
  const { backFrom, from } = release
  const indexOf = (name: string) => ({
    key: Schema.String,
    of: (user: User) => keysIn(release, name, user),
    unique: name.startsWith("site")
  })
  const back = (later: Release) =>
    Migrations.migrationBack(schemaOf(later), converter(later, release), { up: converter(release, later) })
  return DMap.indexed("users", {
    key: Schema.Int,
    value: schemaOf(release),
    migrations: [
      ...(from === undefined ? [] : [Migrations.migration(schemaOf(from), converter(from, release))]),
      ...(backFrom === undefined ? [] : [back(backFrom)])
    ],
    indexes: Object.fromEntries([
      ["email", { fields: ["email"], unique: true }],
      ...release.indexes.map((name) => [name, indexOf(name)])
    ]) as Record<string, ReturnType<typeof indexOf> & { unique: true }>,
    totals: { teams: { key: Schema.Int, of: (user: User) => [user["team"]], sum: (user: User) => user["points"] } }
  })
}

/** The map without indexes, as a script loads it. */
export const unindexed = (release: Release) => DMap.make("users", { key: Schema.Int, value: schemaOf(release) })
