/**
 * Records histories for the linearizability checker: the calls that clients made to a shared object, and the responses
 * they got. The recorder counts events instead of reading a clock, so a simulation records the same history on every
 * run.
 *
 * Times only order events. An operation takes effect at one instant within `[call, returned]`. Operation A is before B
 * when `A.returned < B.call`. Equal times count as concurrent, which is the weaker claim and causes no false alarm.
 */

/** The output of an operation that never got a response. It may take effect at any time after its call, or never. */
export const unknown: unique symbol = Symbol("weft/unknown outcome")
export type Unknown = typeof unknown

/** One operation of a client. `returned` is `undefined` exactly when `output` is `unknown`. */
export interface Operation<I, O> {
  /** Position in the recorded history. Identifies the operation in counterexamples. */
  readonly id: number
  readonly client: string
  readonly call: number
  readonly returned: number | undefined
  readonly input: I
  readonly output: O | Unknown
}

/** Operations in any order. Leave out calls that certainly had no effect ("failed"). */
export type History<I, O> = ReadonlyArray<Operation<I, O>>

/** The history is impossible: an operation returns before its call, or a time is not a number. */
export class HistoryMalformed extends Error {
  override readonly name = "HistoryMalformed"
}

/** Throws on a history that cannot be checked. Cost: O(operations). */
export const validate = <I, O>(history: History<I, O>): void => {
  const ids = new Set<number>()
  for (const operation of history) {
    const { call, id, output, returned } = operation
    if (ids.has(id)) throw new HistoryMalformed(`operation ${id} occurs twice in the history; give each its own id`)
    ids.add(id)
    if (!Number.isFinite(call)) throw new HistoryMalformed(`operation ${id} has the call time ${call}`)
    if ((returned === undefined) !== (output === unknown)) {
      throw new HistoryMalformed(`operation ${id} must have both a return time and an output, or neither`)
    }
    if (returned !== undefined && !(returned >= call)) {
      throw new HistoryMalformed(`operation ${id} returns at ${returned}, before its call at ${call}`)
    }
  }
}

/** Records one history by counting events. Each call and each return gets the next number, so no two are equal. */
export class HistoryRecorder<I, O> {
  private events = 0
  private readonly open = new Map<number, { readonly client: string; readonly call: number; readonly input: I }>()
  private readonly done: Array<Operation<I, O>> = []
  private nextId = 0

  /** Records a call. Pass the returned number to `ok`, `failed` or `unknown`. */
  call(client: string, input: I): number {
    const id = this.nextId++
    this.open.set(id, { client, call: this.events++, input })
    return id
  }

  /** Records the response of an operation. */
  ok(id: number, output: O): void {
    this.done.push({ id, ...this.take(id), returned: this.events++, output })
  }

  /** Removes an operation that certainly had no effect and never will. */
  failed(id: number): void {
    this.take(id)
  }

  /** Records that there was no clear response. Optional: open operations count as unknown anyway. */
  unknown(id: number): void {
    this.done.push({ id, ...this.take(id), returned: undefined, output: unknown })
  }

  /** Returns all operations so far in call order. Open ones count as unknown. Cost: O(n log n). */
  history(): History<I, O> {
    const open = Array.from(this.open, ([id, call]): Operation<I, O> => ({
      id,
      ...call,
      returned: undefined,
      output: unknown
    }))
    return [...this.done, ...open].sort((a, b) => a.call - b.call)
  }

  private take(id: number): { readonly client: string; readonly call: number; readonly input: I } {
    const open = this.open.get(id)
    if (open === undefined) throw new HistoryMalformed(`operation ${id} is not open: never called, or closed before`)
    this.open.delete(id)
    return open
  }
}

/** Writes one JSON object per line, so that processes can append while they run. Inputs and outputs must be JSON. */
export const toNdjson = <I, O>(history: History<I, O>): string =>
  history
    .map(({ call, client, id, input, output, returned }) =>
      JSON.stringify(
        returned === undefined ? { id, client, call, input } : { id, client, call, returned, input, output }
      )
    )
    .join("\n")

/** Reads the output of `toNdjson`. The caller asserts the types. Throws `HistoryMalformed`. */
export const fromNdjson = <I, O>(text: string): History<I, O> => {
  const history = text
    .split("\n")
    .filter((line) => line.trim() !== "")
    .map((line, index): Operation<I, O> => {
      try {
        const row = JSON.parse(line)
        return { returned: undefined, ...row, output: "returned" in row ? row.output : unknown }
      } catch (cause) {
        throw new HistoryMalformed(`line ${index + 1} of the history is not a JSON object: ${line.slice(0, 80)}`, {
          cause
        })
      }
    })
  validate(history)
  return history
}
