/** Formats counts and durations for the messages of problems. */
import * as Duration from "effect/Duration"

/** `1 job`, `1,200 jobs`. */
export const plural = (count: number, noun: string) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`

/** `1h 5m`. */
export const minutes = (millis: number) => Duration.format(Duration.minutes(Math.floor(millis / 60_000)))

/** `20ms`, `1s 500ms`, `1h 5m`. */
export const roughly = (millis: number) =>
  millis >= 60_000
    ? minutes(millis + 30_000)
    : Duration.format(Duration.millis(Math.ceil(Number(millis.toPrecision(2)))))
