/** A client whose Schemas differ from the server's gets the right value or an error, never another value. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const { Int, NullOr, optional, optionalKey, String, Struct, Union } = Schema
const tagged = (tag: string) => Schema.TaggedStruct(tag, { n: Int })
const oneOf = (...tags: ReadonlyArray<string>) => Struct({ a: optionalKey(Union(tags.map(tagged))) })

type Case = readonly [name: string, server: Schema.Codec<any>, client: Schema.Codec<any>, value: unknown, fits: boolean]

const cases: ReadonlyArray<Case> = [
  ["a value that became nullable", String, NullOr(String), "ab", true],
  ["optional and optionalKey", Struct({ a: optional(String) }), Struct({ a: optionalKey(String) }), { a: "x" }, true],
  ["a new member of a union", oneOf("a", "b"), oneOf("a", "b", "c"), { a: { _tag: "c", n: 1 } }, false],
  ["another type", String, Int, 4, false]
]

it.each(cases)("over TCP: %s", (_, ofServer, ofClient, value, fits) => {
  const recordOf = (value: Schema.Codec<any>) => ({ notes: DMap.make("notes", { key: String, value }) })
  const [theirs, ours] = [recordOf(ofServer), recordOf(ofClient)]
  return run(
    Effect.gen(function* () {
      const served = Layer.provide(StoreServer.layerWith(theirs, { port: 0 }), MemoryBackend.layer())
      const { address } = Context.get(yield* Layer.build(served), SocketServer)
      const url = `weft://127.0.0.1:${"port" in address ? address.port : 0}`
      const set = Effect.provide(Collections.remote(ours).notes.set("k", value), Client.layer(ours, url))
      expect(Exit.isSuccess(yield* Effect.exit(set))).toBe(fits)
      const stored = yield* Effect.provide(Collections.remote(theirs).notes.get("k"), Client.layer(theirs, url))
      expect(stored).toEqual(fits ? Option.some(value) : Option.none())
    })
  )
})
