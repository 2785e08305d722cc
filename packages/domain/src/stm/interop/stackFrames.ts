/**
 * Reads and copies the frames that name the user's functions in a failure. Effect keeps them in an annotation of the
 * `Cause`, and not in the error. So they are lost wherever an error is taken out of its cause.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import type { StackFrame } from "effect/References"

/** `Cause.pretty` prints at most this many frames. */
const maxFrames = 10

/** Returns the innermost frame of an error or a defect. */
export const frameOf = (reason: Cause.Reason<unknown>): StackFrame | undefined =>
  Context.getOrUndefined(Cause.reasonAnnotations(reason), Cause.StackTrace)

/** Lists a frame and its parents, up to `end` and without it. */
export const framesOf = (first: StackFrame | undefined, end?: StackFrame): Array<StackFrame> => {
  const frames: Array<StackFrame> = []
  for (let frame = first; frame && frame !== end && frames.length < maxFrames; frame = frame.parent) frames.push(frame)
  return frames
}

/** Replaces the frames of a reason. The innermost comes first, and `caller` follows the last. */
export const withFrames = <E>(
  reason: Cause.Reason<E>,
  frames: ReadonlyArray<Omit<StackFrame, "parent">>,
  caller?: StackFrame
): Cause.Reason<E> => {
  const first = frames.reduceRight<StackFrame | undefined>((parent, frame) => ({ ...frame, parent }), caller)
  return first === undefined ? reason : reason.annotate(Context.make(Cause.StackTrace, first), { overwrite: true })
}

/** The frames of the reason that `Cause.squash` chooses. */
const framesOfCause = ({ reasons }: Cause.Cause<unknown>): Array<StackFrame> => {
  const reason = reasons.find(Cause.isFailReason) ?? reasons.find(Cause.isDieReason)
  return framesOf(reason && frameOf(reason))
}

/** Gives a cause the frames of the one that it replaces. */
export const withFramesOf = <E>(original: Cause.Cause<unknown>, { reasons }: Cause.Cause<E>): Cause.Cause<E> =>
  Cause.fromReasons(reasons.map((reason) => withFrames(reason, framesOfCause(original))))

/** Prints the frames that have a file, as lines to append to a message. */
export const formatFrames = (cause: Cause.Cause<unknown>): string =>
  framesOfCause(cause)
    .map(({ name, stack }) => {
      const line = stack()
      return line === undefined ? "" : `\n    at ${name} (${/\((.*)\)$/.exec(line)?.[1] ?? line.replace(/^at /, "")})`
    })
    .join("")
