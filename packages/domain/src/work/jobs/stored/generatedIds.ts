/**
 * Makes and parses the end of the ids that `add` generates for jobs. A generated id ends with the priority and the time
 * of its job, such as `Xk3v9QpL2mAw1f.zh4k2m0a7c1`. These are the job's *first position* in the waiting list. So a job
 * that is still there is found by its id, without a second cell.
 */

/** A priority, and the time since which a job can start. The waiting list is sorted by these. */
export interface Position {
  readonly priority: number
  readonly ready: number
}

/**
 * The resolution of a job's time, in steps per millisecond. The times of jobs differ by at least one step. The
 * milliseconds of this century need 42 of the 53 bits of a float64, which leaves 11 for the fraction.
 */
export const stepsPerMilli = 2 ** 11

/** A time has 11 digits in base 36. They are made in two halves, because small integers convert much faster. */
const [highDigits, lowDigits] = [6, 5]
const lowSteps = 36 ** lowDigits
const timeLength = 1 + highDigits + lowDigits

/** A new job needs the text of its time twice in a row: for its id, and for its key. */
let last = { steps: -1, text: "" }

const timeText = (steps: number): string => {
  if (steps === last.steps) return last.text
  const low = steps % lowSteps
  const high = (steps - low) / lowSteps
  const text = `.${high.toString(36).padStart(highDigits, "0")}${low.toString(36).padStart(lowDigits, "0")}`
  last = { steps, text }
  return text
}

/** Returns the end of an id that has this position. Returns `undefined` for a time before 1970 or in the far future. */
export const idSuffix = ({ priority, ready }: Position): string | undefined => {
  const steps = ready * stepsPerMilli
  if (!Number.isSafeInteger(steps) || steps < 0) return undefined
  const time = timeText(steps)
  return priority === 0 ? time : `${time}_${priority}`
}

/** Strips the suffix for this position from an id. Returns `undefined` if the id does not end with that suffix. */
export const idWithout = (id: string, position: Position): string | undefined => {
  const dot = id.indexOf(".")
  if (dot < 0 || id.length - dot < timeLength) return undefined
  return id.slice(dot) === idSuffix(position) ? id.slice(0, dot) : undefined
}

/** Returns the position that an id ends with. A caller may give such an id, too, and it is treated in the same way. */
export const firstPosition = (id: string): Position | undefined => {
  const dot = id.indexOf(".")
  const end = dot + timeLength
  if (dot < 0 || id.length < end) return undefined
  const high = Number.parseInt(id.slice(dot + 1, end - lowDigits), 36)
  const low = Number.parseInt(id.slice(end - lowDigits, end), 36)
  const position = { priority: Number(id.slice(end + 1)), ready: (high * lowSteps + low) / stepsPerMilli }
  return Number.isFinite(position.priority) && idWithout(id, position) !== undefined ? position : undefined
}
