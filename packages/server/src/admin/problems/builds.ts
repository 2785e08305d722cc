/**
 * Reports the unfinished builds (backfills) of a map's indexes and totals as problems, with their progress.
 * `../status.ts` calls it for each map.
 */
import * as Effect from "effect/Effect"
import { InspectMaps } from "@weft/domain/internal"
import { problemsAbout, overdue } from "./questions.ts"

const advice = {
  running: "Requests that need it wait until it is built",
  idle: "No process is building it. Start the release that declares it, or call DMap.dropUnusedIndexes if that release is gone"
}

export const buildProblems = (collection: string) =>
  Effect.map(InspectMaps.buildsOf(collection), (builds) =>
    builds.flatMap(({ indexed, isRunning, kind, name, size }) => {
      const message = `the build of ${kind} ${JSON.stringify(name)} has ${indexed.toLocaleString("en")} of ${size.toLocaleString("en")} entries`
      const detail = isRunning ? advice.running : advice.idle
      return problemsAbout({ subject: "collection", collection }, overdue(message, { detail }))
    })
  )
