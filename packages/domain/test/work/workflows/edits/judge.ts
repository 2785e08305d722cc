/** Plays the stories of some seeds, and shrinks the first that breaks a law. */
import assert from "node:assert/strict"
import { chooseSeed } from "../../../../testing/Prng.ts"
import { isFullScale } from "../../../../testing/scale.ts"
import { print, type Story } from "./Code.ts"
import { smallerStories, storyOf } from "./generate.ts"
import type { Weft } from "./interpret.ts"
import { play } from "./play.ts"

/** Returns a smaller story that breaks the same law, with its events. */
export const describeFault = async (story: Story, first: Weft): Promise<string> => {
  const { faults, log } = await play(story, first)
  for (const smaller of smallerStories(story))
    if ((await play(smaller, first)).faults[0]?.law === faults[0]!.law) return describeFault(smaller, first)
  return [`Broken: ${faults[0]!.law} (${faults[0]!.detail})`, print(story), ...log].join("\n")
}

/** `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds. */
export const judge = async (
  first: Weft,
  file: string,
  usualCount: number,
  known: ReadonlyArray<number> = []
): Promise<void> => {
  const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 20_000 : usualCount))
  const from = chooseSeed()
  for (const seed of [...known, ...Array.from({ length: count }, (_, i) => from + i)]) {
    const { faults } = await play(storyOf(seed), first)
    const replay = `WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run ${file}`
    if (faults.length > 0) assert.fail(`${replay}\n${await describeFault(storyOf(seed), first)}`)
  }
}
