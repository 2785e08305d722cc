/** Runs the tuple space suite on the file store, with workers in fibers. */
import * as fs from "node:fs"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Schema } from "effect"
import * as FileBackend from "@weft/backends/FileBackend"
import { Store } from "@weft/domain/Store"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { any } from "@weft/tuplespace/TupleSpace"
import { newFiles } from "./files.ts"
import { suiteOptions } from "./suiteOptions.ts"

const newFile = newFiles()

TupleSpaceSuite.suite("a tuple space in a file", suiteOptions({ address: () => `file:${newFile()}`, steps: 100 }))

it.live("a take ends with an error if the file is removed", () => {
  const file = newFile()
  const jobs = StoreTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.String]) })
  return Effect.gen(function* () {
    const error = yield* Effect.forkChild(Effect.flip(jobs.take([any])))
    while ((yield* jobs.interests).length === 0) yield* Effect.sleep(2)
    fs.rmSync(file)
    assert.match((yield* Fiber.join(error)).message, /has stopped/)
  }).pipe(Effect.provide(Store.layer(FileBackend.layer({ path: file }))))
})
