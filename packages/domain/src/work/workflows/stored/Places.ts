/**
 * Keeps a *line* for each key of a limit on open executions (`openLimits.ts`). Each execution that has not ended has a
 * *place* in the line of its key, in the order of the starts. The first ones are *admitted*, and the others wait. So a
 * key without executions has no entry.
 *
 * The executions of one key may have different limits. As in the groups of jobs, the lowest counts, among the admitted
 * ones and the next.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DMap from "../../../data/collections/map/DMap.ts"

export type Line = readonly [workflow: string, key: string]
export type PlaceKey = readonly [...Line, position: number]

const Place = Schema.Struct({ id: Schema.String, max: Schema.Int, isWaiting: Schema.Boolean })
export type Placed = readonly [PlaceKey, typeof Place.Type]

/** How many executions one commit admits. The first run of each admits further ones. */
const maxAdmitted = 100

/** The methods must run inside a transaction. */
export class Places {
  readonly map: DMap.DMap<PlaceKey, typeof Place.Type>

  constructor(engine: string) {
    const key = Schema.Tuple([Schema.String, Schema.String, Schema.Int])
    this.map = DMap.make(`${engine}/open`, { key, value: Place, partitionBy: "local" })
  }

  /** Returns the end of a line, the last place first. */
  last(line: Line, limit = 1) {
    return this.map.entries({ prefix: line, reverse: true, limit })
  }

  /**
   * Returns what a new execution with the limit `max` finds: its position, and whether the key is full. `admitted` has
   * the last `max` places, unless one waits. So a start behind a long line reads one entry.
   */
  readonly look = Effect.fnUntraced({ self: this }, function* (line: Line, max: number) {
    const [last] = yield* this.last(line)
    if (last === undefined) return { position: 0, isFull: false, admitted: [] }
    const position = last[0][2] + 1
    if (last[1].isWaiting) return { position, isFull: true, admitted: [] }
    const admitted = max === 1 ? [last] : yield* this.last(line, max)
    return { position, isFull: admitted.some(([, it]) => admitted.length >= Math.min(max, it.max)), admitted }
  })

  /** Returns the first places of a line, as many as their limits admit. */
  readonly front = Effect.fnUntraced({ self: this }, function* (line: Line) {
    const first = yield* this.map.entries({ prefix: line, limit: 1 })
    let limit = first[0]?.[1].max ?? 1
    const all = limit === 1 ? first : yield* this.map.entries({ prefix: line, limit })
    return all.filter(([, { max }], i) => i < (limit = Math.min(limit, max)))
  })

  /** Admits the waiting executions for which there is room, and returns their ids. */
  readonly admit = Effect.fnUntraced({ self: this }, function* (line: Line) {
    const next = (yield* this.front(line)).filter(([, { isWaiting }]) => isWaiting).slice(0, maxAdmitted)
    for (const [key, place] of next) yield* this.map.set(key, { ...place, isWaiting: false })
    return next.map(([, { id }]) => id)
  })
}
