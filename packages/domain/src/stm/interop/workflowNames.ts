/**
 * Effect's durable clocks, retries, races and queues begin the names of their signals with these prefixes. Weft's
 * workflow engine gets only the name, and tells by the prefix which kind it is.
 */
export const effectPrefixes = {
  clock: "DurableClock/",
  retry: "Activity.retry/",
  race: "raceAll/",
  item: "DurableQueue/"
} as const
