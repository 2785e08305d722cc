/**
 * Refuses the options that only other kinds have. The compiler does not notice them in an object that is spread or shared,
 * such as the `options` of a declaration. A map would then lack its unique index, or a list keep its items for ever.
 */
const features = ["capacity", "indexes", "migrations", "retry", "timeout", "timeToLive", "totals"] as const

/** Throws `RangeError` if `options` asks for a feature that is not `supported`. `maker` is the function that got them. */
export const checkFeatures = (
  maker: string,
  options: object | undefined,
  supported: ReadonlyArray<(typeof features)[number]>
): void => {
  const given: Record<string, unknown> = { ...options }
  const other = features.find((each) => given[each] !== undefined && !supported.includes(each))
  if (other === undefined) return
  const cure = other === "indexes" || other === "totals" ? "Use DMap.indexed" : "Leave it out"
  throw new RangeError(`${maker} has no option \`${other}\`. ${cure}`)
}
