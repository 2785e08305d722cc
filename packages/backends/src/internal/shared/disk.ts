/** Reports that the disk of a store's file is nearly full, before the store refuses commits. */
import { statfsSync } from "node:fs"
import * as Effect from "effect/Effect"
import type { Problem } from "@weft/domain/Backend"

/** A disk is nearly full if its free space is below this size, and also below 5 % of the disk. */
const minFreeBytes = 1024 ** 3

export const diskProblem = (file: string, freeBytes: number, totalBytes: number): string | undefined =>
  freeBytes < Math.min(minFreeBytes, totalBytes / 20)
    ? `The disk of ${file} has only ${Math.floor(freeBytes / 1024 ** 2)} MB free. When it is full, the store refuses commits`
    : undefined

/** Returns the problems of the disk of a store's file. Empty if there is no file, or if `statfs` fails. */
export const diskProblems = (file: string | undefined): Effect.Effect<ReadonlyArray<Problem>> =>
  file === undefined
    ? Effect.succeed([])
    : Effect.try(() => statfsSync(file)).pipe(
        Effect.map(({ bavail, blocks, bsize }) => diskProblem(file, bavail * bsize, blocks * bsize)),
        Effect.orElseSucceed(() => undefined),
        Effect.map((message) => (message === undefined ? [] : [{ level: "error", message }]))
      )
