/** Limits a wait for work that can't be cancelled. */

/** Resolves like `work`, or to `undefined` after `millis`. The work then continues in the background. */
export const within = async <A>(millis: number, work: Promise<A>): Promise<A | undefined> => {
  const late = Promise.withResolvers<undefined>()
  const timer = setTimeout(() => late.resolve(undefined), millis)
  return Promise.race([work, late.promise]).finally(() => clearTimeout(timer))
}
