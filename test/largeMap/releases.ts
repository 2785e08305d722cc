/** Two releases of an application with a map of records like Debian's packages. Each has about 600 bytes. */
import { hash } from "node:crypto"
import { Schema } from "effect"
import { DMap, Migrations } from "@weft/domain"

const [key, text] = [Schema.String, Schema.String]

const fields = {
  version: text,
  section: text,
  maintainer: text,
  summary: text,
  filename: text,
  sha256: text,
  size: Schema.Int,
  depends: Schema.Array(Schema.Struct({ name: text, range: Schema.optionalKey(text) })),
  updatedAt: Schema.Date
}
const Before = Schema.Struct({ ...fields, kilobytes: Schema.Int })
const After = Schema.Struct({ ...fields, bytes: Schema.Int })

export const up = ({ kilobytes, ...rest }: typeof Before.Type) => ({ ...rest, bytes: 1024 * kilobytes })
const down = ({ bytes, ...rest }: typeof After.Type) => ({ ...rest, kilobytes: bytes / 1024 })

export const keyOf = (id: number) => `main/package-${String(id).padStart(7, "0")}`

/** Each revision of a record has other index keys. */
export const recordOf = (id: number, revision: number): typeof Before.Type => {
  const sha256 = hash("sha256", `${id} ${revision}`)
  const chance = (at: number) => Number.parseInt(sha256.slice(at, at + 4), 16)
  return {
    version: `1.${revision}-${chance(0)}`,
    section: `section ${chance(4) % 60}`,
    maintainer: `The team of maintainers <team-${chance(8) % 2_000}@lists.example.org>`,
    summary: `A library and its tools, which do what ${sha256.slice(0, 20)} says, with its development files`,
    filename: `pool/${keyOf(id)}/package-${id}_1.${revision}_amd64.deb`,
    sha256,
    size: chance(12),
    depends: Array.from({ length: chance(16) % 12 }, (_, i) => ({
      name: `library-${chance(20 + i)}`,
      range: ">= 2.34"
    })),
    updatedAt: new Date(1.7e12 + id),
    kilobytes: chance(40)
  }
}

/** The handle for the initial load. Indexes are much cheaper to build afterwards. */
export const unindexed = DMap.make("packages", { key, value: Before })

const indexes = { sha256: { fields: ["sha256"], unique: true }, section: { fields: ["section", "size"] } } as const

/** Step 1 of the guide: it can read and update what the new release writes. */
export const oldRelease = DMap.indexed("packages", {
  key,
  value: Before,
  migrations: [Migrations.migrationBack(After, down, { up })],
  indexes
})

/** Step 2 of the guide, or step 4 without the migration. It has one more index, whose `of` calls `onEntry`. */
export const newRelease = (step: 2 | 4, onEntry = () => {}) =>
  DMap.indexed("packages", {
    key,
    value: After,
    migrations: step === 2 ? [Migrations.migration(Before, up)] : [],
    indexes: {
      ...indexes,
      maintainer: {
        key: text,
        of: ({ maintainer }) => {
          onEntry()
          return [maintainer]
        }
      }
    }
  })
