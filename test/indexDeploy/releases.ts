/** The releases of an application that gets a unique index, and then turns euros into cents by the guide's steps. */
import { Schema } from "effect"
import { DMap, Migrations } from "@weft/domain"

const fields = { email: Schema.String, handle: Schema.String, team: Schema.Int }
const Euros = Schema.Struct({ ...fields, euros: Schema.Number })
const Cents = Schema.Struct({ ...fields, cents: Schema.Int })

export const up = ({ euros, ...rest }: typeof Euros.Type) => ({ ...rest, cents: Math.round(100 * euros) })
const down = ({ cents, ...rest }: typeof Cents.Type) => ({ ...rest, euros: cents / 100 })

export const userOf = (id: number) => ({ email: `${id}@example.org`, handle: `user ${id}`, team: id % 100, euros: 1 })

const email = { fields: ["email"], unique: true } as const
const first = { key: Schema.Int, indexes: { email }, totals: { members: { fields: ["team"] } } } as const
const later = { ...first, indexes: { email, handle: { fields: ["handle"], unique: true } } } as const

export const releases = {
  first: DMap.indexed("users", { ...first, value: Euros }),
  newIndex: DMap.indexed("users", { ...later, value: Euros }),
  wayBack: DMap.indexed("users", {
    ...later,
    value: Euros,
    migrations: [Migrations.migrationBack(Cents, down, { up })]
  }),
  cents: DMap.indexed("users", { ...later, value: Cents, migrations: [Migrations.migration(Euros, up)] })
}

export type Release = keyof typeof releases
