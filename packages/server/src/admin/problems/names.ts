/**
 * Warns if a store has very many collections, or very many tombstones of dropped collections (dropped names), as when
 * an application makes a collection for each entity.
 */
import * as Effect from "effect/Effect"
import { InspectCollections } from "@weft/domain/internal"
import { plural } from "../words.ts"
import { problemsAbout, type Finding } from "./questions.ts"

/** This many collections, or this many dropped names, cause a warning. They take about 4 MB, in each backup too. */
export const manyNames = 10_000

const useOneMap = "Instead of a collection per entity, use one map with the entity in its key"

const warning = (message: string, detail: string): Finding => ({ kind: "failing", level: "warning", message, detail })

/** Returns the warnings for a store with `collectionCount` collections. Reads one cell. */
export const nameProblems = (collectionCount: number) =>
  Effect.map(InspectCollections.droppedNames, (dropped) =>
    problemsAbout(
      { subject: "store" },
      collectionCount >= manyNames &&
        warning(
          `The store has ${plural(collectionCount, "collection")}`,
          `Each check for problems reads them all. ${useOneMap}`
        ),
      dropped >= manyNames &&
        warning(
          `The store remembers ${plural(dropped, "dropped name")}`,
          `Each keeps up to 0.5 kB permanently. ${useOneMap}. A backup keeps these names. To get rid of them, stop all processes, and copy the data to a new store with \`weft export\` and \`weft import\``
        )
    )
  )
