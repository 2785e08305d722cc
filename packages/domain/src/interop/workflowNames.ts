/** The prefixes of the names that Effect gives to the signals of a workflow. */
export const effectPrefixes = {
  clock: "DurableClock/",
  retry: "Activity.retry/",
  race: "raceAll/",
  item: "DurableQueue/"
} as const
