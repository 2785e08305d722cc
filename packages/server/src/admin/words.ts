/** Formats counts, durations and the names of locks for the messages of problems. */
import * as Duration from "effect/Duration"
import { shellWord } from "@weft/domain/internal"

/** `1 job`, `1,200 jobs`. */
export const plural = (count: number, noun: string) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`

/** `1h 5m`. */
export const minutes = (millis: number) => Duration.format(Duration.minutes(Math.floor(millis / 60_000)))

/** `20ms`, `1s 500ms`, `1h 5m`. */
export const roughly = (millis: number) =>
  millis >= 60_000
    ? minutes(millis + 30_000)
    : Duration.format(Duration.millis(Math.ceil(Number(millis.toPrecision(2)))))

/** `/reports/2026`, as `weft lock list` prints it and `weft lock free` takes it. */
export const lockPath = (path: ReadonlyArray<unknown>): string => `/${path.map(String).join("/")}`

/** `/reports --tree files`, for a shell. Without `=`, a name that begins with a dash would be taken for a flag. */
export const lockArguments = (path: string, tree: string): string =>
  `${shellWord(path)} --tree${tree.startsWith("-") ? "=" : " "}${shellWord(tree)}`
