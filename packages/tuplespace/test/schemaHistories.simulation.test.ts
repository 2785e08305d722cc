/** Generated histories of Schema changes, for a tuple space whose tuples have one generated field. */
import { Effect, Option, Schema } from "effect"
import { Migrations } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { type Kind, present } from "@weft/domain/test/evolution/kinds"
import { convert, type Version } from "@weft/domain/test/evolution/releases"
import * as SchemaHistories from "@weft/domain/test/SchemaHistories"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"

const tupleOf = ({ schema }: Version) => Schema.Tuple([Schema.String, schema])

const kind: Kind = {
  name: "TupleSpace",
  layout: "queue",
  root: "any",
  mustMigrateFirst: true,
  make: (name, { migrations, version }) => {
    const space = StoreTupleSpace.make(name, {
      tuple: tupleOf(version),
      migrations: migrations.map((from) =>
        Migrations.migration(tupleOf(from), ([, value]) => ["value", convert(value, from, version)] as const)
      )
    })
    // A move must put back the very tuple that it has taken. A new one would have only the known fields.
    let taken: readonly [string, unknown] | undefined
    return {
      collection: space,
      write: (_, value) => space.out(taken !== undefined && taken[1] === value ? taken : ["value", value]),
      values: Effect.map(space.readAll(["value", any]), (tuples) => tuples.map(([, value]) => value)),
      take: () =>
        present(
          Effect.map(
            space.takeIfPresent(["value", any]),
            Option.map((tuple) => (taken = tuple)[1])
          )
        )
    }
  }
}

SchemaHistories.suite("a tuple space in memory", { layer: () => MemoryBackend.layer(), histories: 60, kind })
