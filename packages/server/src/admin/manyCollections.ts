/**
 * Keeps the status on the web page cheap for a store with many collections. Opening a collection takes about a
 * millisecond of CPU time and four reads. Collections that only hold data, such as maps, have no late or dead work. So
 * the status opens just one page of them, and lists the others by name.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Catalog from "@weft/domain/Catalog"
import { type Collection, pageRows } from "../protocol/operators/AdminAnswers.ts"
import { withoutPatterns } from "./Viewer.ts"

/** Collections that are read at once. A remote store gets their reads in a few calls, so 1,000 cost few round trips. */
export const manyAtOnce = { concurrency: 128 }

const plainKinds = new Set(["DBytes", "DCounter", "DCounterByKey", "DDoc", "DList", "DMap", "DRef", "DSet"])

/** Returns the names to open, and the other collections. A workflow is recognized by its journal. */
export const splitByNeed = (kinds: ReadonlyArray<readonly [name: string, kind: string]>) => {
  const others = kinds.filter(([name, kind]) => plainKinds.has(kind) && !name.endsWith("/journal")).slice(pageRows)
  const skipped = new Set(others.map(([name]) => name))
  return {
    opened: kinds.map(([name]) => name).filter((name) => !skipped.has(name)),
    others: others.map(([name, kind]): Collection => ({ name, kind, sections: [], isOnlyName: true }))
  }
}

export const openAll = (names: ReadonlyArray<string>) =>
  withoutPatterns(Effect.forEach(names, Catalog.get, manyAtOnce)).pipe(
    Effect.map((found) => found.flatMap(Option.toArray))
  )
