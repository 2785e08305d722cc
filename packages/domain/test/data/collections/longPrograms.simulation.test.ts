/** Compares each collection with its model, by ten times as many random steps as `models.test.ts`. */
import { describe, it } from "@effect/vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as CollectionSuite from "../../support/CollectionSuite.ts"

describe.each([
  { name: "in memory", layer: () => MemoryBackend.layer(), steps: 3000 },
  {
    name: "without the synchronous methods",
    layer: () => CollectionSuite.withoutSyncMethods(MemoryBackend.layer()),
    steps: 1000
  }
])("$name", (options) => {
  for (const subject of CollectionSuite.subjects) it.live(subject.name, () => CollectionSuite.run(subject, options))
})
