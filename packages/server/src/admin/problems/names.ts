/** Warns of an application that makes a collection for each entity, before that hurts. */
import * as Effect from "effect/Effect"
import { InspectCollections } from "@weft/domain/internal"
import { some } from "../words.ts"
import { about, type Finding } from "./questions.ts"

/** So many collections, or so many dropped names, are a warning. They take about 4 MB, in each backup too. */
export const manyNames = 10_000

const useOneMap = "Instead of a collection per entity, use one map with the entity in its key"

const warning = (message: string, detail: string): Finding => ({ kind: "failing", level: "warning", message, detail })

/** `living` is the number of the store's collections. Reads one cell. */
export const nameProblems = (living: number) =>
  Effect.map(InspectCollections.droppedNames, (dropped) =>
    about(
      { subject: "store" },
      living >= manyNames &&
        warning(`The store has ${some(living, "collection")}`, `Each check for problems reads them all. ${useOneMap}`),
      dropped >= manyNames &&
        warning(
          `The store remembers ${some(dropped, "dropped name")}`,
          `Each keeps up to 0.5 kB permanently. ${useOneMap}. A backup keeps these names. To get rid of them, stop all processes, and copy the data to a new store with \`weft export\` and \`weft import\``
        )
    )
  )
