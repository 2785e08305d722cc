/**
 * Converts a `History` to the JSON of its cell, and back.
 *
 * Each release records all migrations in its code. If they stay there, 100 releases record 5,000 migrations, but between
 * only 100 shapes. So the cell has each shape once, and a migration names it by its position.
 */
import type { Shape } from "../../../core/values/Shape.ts"
import { sharedShape } from "./parsedTexts.ts"

/** The part of a `History` that has shapes. Its other fields are stored as they are. */
export interface RecordedMigrations {
  /**
   * The migrations of all processes that have written to the collection. Each has the shape that it converts from, and
   * the number of the schema that it converts to.
   */
  readonly migrations: ReadonlyArray<{ readonly from: Shape; readonly to: number }>
  /**
   * The migrations that processes have used for reading before their first write. Their own schemas had no numbers yet,
   * so `to` is a shape. `after` is the highest schema number at that time.
   */
  readonly readThrough: ReadonlyArray<{ readonly from: Shape; readonly to: Shape; readonly after: number }>
}

interface Stored {
  readonly shapes: ReadonlyArray<Shape>
  readonly migrations: ReadonlyArray<readonly [fromPosition: number, toNumber: number]>
  readonly readThrough: ReadonlyArray<readonly [fromPosition: number, toPosition: number, after: number]>
}

export const formatHistory = (history: RecordedMigrations): string => {
  const shapes: Array<Shape> = []
  const byText = new Map<string, number>()
  const byIdentity = new Map<Shape, number>()
  const positionOf = (shape: Shape): number => {
    if (!byIdentity.has(shape)) {
      const text = JSON.stringify(shape)
      if (!byText.has(text)) byText.set(text, shapes.push(shape) - 1)
      byIdentity.set(shape, byText.get(text)!)
    }
    return byIdentity.get(shape)!
  }
  return JSON.stringify({
    ...history,
    migrations: history.migrations.map(({ from, to }) => [positionOf(from), to]),
    readThrough: history.readThrough.map(({ after, from, to }) => [positionOf(from), positionOf(to), after]),
    shapes
  } satisfies Stored)
}

export const parseHistory = (text: string): RecordedMigrations => {
  const { migrations, readThrough, shapes: parsed, ...rest } = JSON.parse(text) as Stored
  const shapes = parsed.map(sharedShape)
  return {
    ...rest,
    migrations: migrations.map(([from, to]) => ({ from: shapes[from]!, to })),
    readThrough: readThrough.map(([from, to, after]) => ({ from: shapes[from]!, to: shapes[to]!, after }))
  }
}
