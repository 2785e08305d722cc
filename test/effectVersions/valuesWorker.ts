/** Stores each sample in the file under this process's name, and checks what each writer so far has stored there. */
import assert from "node:assert/strict"
import { Effect, Option, Schema } from "effect"
import { FileBackend } from "@weft/backends"
import { DMap, Store } from "@weft/domain"
import { exactText } from "../../packages/domain/test/support/schemas/exactText.ts"
import { leaves } from "../../packages/domain/test/support/schemas/leaves.ts"
import { type Sample, unions } from "./unions.ts"

const [path, ...writers] = process.argv.slice(2)

class User {
  get nick(): string {
    return "ada"
  }
}

const samples: ReadonlyArray<readonly [string, Sample & { readonly read?: unknown }]> = [
  ...Object.entries(unions),
  ...Object.entries(leaves).map(
    ([name, { schema, values }]) => [name, { schema: Schema.Array(schema as Sample["schema"]), value: values }] as const
  ),
  [
    "getter",
    { schema: Schema.Struct({ nick: Schema.optional(Schema.String) }), value: new User(), read: { nick: "ada" } }
  ]
]

const program = Effect.gen(function* () {
  for (const [name, { schema, value, read = value }] of samples) {
    const map = DMap.make(`sample ${name}`, { key: Schema.String, value: schema })
    yield* map.set(writers.at(-1)!, value)
    for (const writer of writers) {
      const found = Option.getOrThrow(yield* map.get(writer))
      assert.equal(exactText(found), exactText(read), `"${name}", as ${writer} has stored it`)
    }
  }
})

await Effect.runPromise(Effect.provide(program, Store.layer(FileBackend.layer({ path: path! }))))
