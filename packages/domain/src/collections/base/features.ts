/**
 * Refuses the options that only other kinds have. The compiler does not notice them in an object that is spread or shared,
 * such as the `options` of a declaration. A map would then lack its unique index, or a list keep its items for ever.
 */
const features = ["authorize", "capacity", "indexes", "migrations", "retry", "timeout", "timeToLive", "totals"] as const

const cures: Readonly<Record<string, string>> = {
  authorize: "Check the caller in `run` of a function",
  indexes: "Use DMap.indexed",
  totals: "Use DMap.indexed"
}

/** Throws `RangeError` if `options` asks for a feature that is not `supported`. `maker` is the function that got them. */
export const checkFeatures = (
  maker: string,
  options: object | undefined,
  supported: ReadonlyArray<(typeof features)[number]>
): void => {
  const given: Record<string, unknown> = { ...options }
  const other = features.find((each) => given[each] !== undefined && !supported.includes(each))
  if (other === undefined) return
  throw new RangeError(`${maker} has no option \`${other}\`. ${cures[other] ?? "Leave it out"}`)
}
