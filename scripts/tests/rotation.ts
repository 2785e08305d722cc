/** Divides the slow tests into rounds of about equal duration. Pure. */
import { murmur3 } from "@weft/domain/core/keys/murmur3"
import type { Durations } from "./durations.ts"

/** Each test runs at least once in so many rounds in a row, even if the rounds then exceed their budget. */
export const maxRounds = 16

export interface Settings {
  /** Of the slow files. No round leaves out a file without a duration. */
  readonly durations: Durations
  /** Files that run whole in each round. */
  readonly core: ReadonlyArray<string>
  /** Files of which each round runs some tests. */
  readonly sampled: ReadonlyArray<string>
  /** For the sum of the durations in a round. */
  readonly budgetSeconds: number
}

export interface Round {
  /** The expected sum of its durations. */
  readonly seconds: number
  readonly leftOut: ReadonlyArray<string>
  /** Whether a test runs, in a file that is not left out. */
  readonly hasTest: (file: string, test: string) => boolean
}

const divide = ({ core, durations, sampled }: Settings, count: number): ReadonlyArray<Round> => {
  const sum = (files: ReadonlyArray<string>) => files.reduce((seconds, file) => seconds + (durations[file] ?? 0), 0)
  const rotating = Object.keys(durations).filter((file) => !core.includes(file) && !sampled.includes(file))
  const shares = Array.from({ length: count }, () => ({
    files: new Set<string>(),
    seconds: sum(core) + sum(sampled) / count
  }))
  for (const file of rotating.toSorted((a, b) => durations[b]! - durations[a]!)) {
    const shortest = shares.reduce((a, b) => (b.seconds < a.seconds ? b : a))
    shortest.files.add(file)
    shortest.seconds += durations[file]!
  }
  return shares.map(({ files, seconds }, index) => ({
    seconds,
    leftOut: rotating.filter((file) => !files.has(file)),
    hasTest: (file, test) => !sampled.includes(file) || murmur3(test) % count === index
  }))
}

/** Returns the fewest rounds that keep the budget, and together have all tests. */
export const roundsOf = (settings: Settings): ReadonlyArray<Round> => {
  for (let count = 1; count < maxRounds; count++) {
    const rounds = divide(settings, count)
    if (rounds.every(({ seconds }) => seconds <= settings.budgetSeconds)) return rounds
  }
  return divide(settings, maxRounds)
}
