/** Splits the text of a lock's path, so that all spellings of one path have the same segments, called steps. */

/**
 * Returns the steps from the root. As in a file system, empty steps and `.` are dropped, and `..` removes the step before
 * it. A `..` that would leave the root stays in the result, and no lock can have such a path.
 */
export const pathSteps = (path: string): ReadonlyArray<string> => {
  const steps: Array<string> = []
  // `split` calls into the runtime of V8, which costs more than the rest of this function.
  for (let start = 0, end = 0; start < path.length; start = ++end) {
    while (end < path.length && path[end] !== "/") end++
    const step = path.slice(start, end)
    if (step === ".." && steps.length > 0 && steps.at(-1) !== "..") steps.pop()
    else if (step !== "" && step !== ".") steps.push(step)
  }
  return steps
}
