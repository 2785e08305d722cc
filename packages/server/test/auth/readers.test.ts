/** The typed calls of a read-only user write nothing, not even the index that a tuple space builds for a template. */
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { Operation } from "@weft/domain/unstable"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Collections from "../../src/Collections.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

const all = { space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int, Schema.Int]) }) }
const { space } = Collections.remote(all)
const token = Redacted.make("ada's")
const start = encode(["space"])
const cells = Operation.make(Store, "cells", (tx) => tx.peek({ start, end: prefixEnd(start) }).length)

it("only the templates of a user who may write add indexes to a tuple space", () =>
  run(
    Effect.gen(function* () {
      const { client, local } = yield* twoServers(all, { users: { ada: token } })
      const { use } = yield* client({ token })
      yield* local(Effect.andThen(all.space.out([1, 2]), permissions.set("ada", { read: ["space"], write: [] })))
      const before = yield* local(cells)
      expect(yield* use(Effect.all([space.count([any, 2]), space.read([1, any])]))).toEqual([1, [1, 2]])
      expect(yield* local(cells)).toBe(before)
      yield* local(permissions.set("ada", { read: [], write: ["space"] }))
      yield* use(space.count([any, 2]))
      const withOne = yield* local(cells)
      expect(withOne).toBeGreaterThan(before)
      yield* use(space.read([1, any]))
      expect(yield* local(cells)).toBeGreaterThan(withOne)
    })
  ))
