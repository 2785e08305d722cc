/**
 * Converts a `History` to the JSON of its cell, and back.
 *
 * Each release records all migrations in its code. If they stay there, 100 releases record 5,000 migrations, but between
 * only 100 shapes. So the cell has each shape once, and a migration names it by its position.
 */
import type { Shape } from "../../core/values/Shape.ts"
import { sharedShape } from "./parsedTexts.ts"
import type { History } from "./SchemaCells.ts"

interface Stored extends Omit<History, "migrations" | "readThrough"> {
  readonly shapes: ReadonlyArray<Shape>
  readonly migrations: ReadonlyArray<readonly [fromPosition: number, toNumber: number]>
  readonly readThrough: ReadonlyArray<readonly [fromPosition: number, toPosition: number, after: number]>
}

export const formatHistory = (history: History): string => {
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

export const parseHistory = (text: string): History => {
  const { migrations, readThrough, shapes: parsed, ...rest } = JSON.parse(text) as Stored
  const shapes = parsed.map(sharedShape)
  return {
    ...rest,
    migrations: migrations.map(([from, to]) => ({ from: shapes[from]!, to })),
    readThrough: readThrough.map(([from, to, after]) => ({ from: shapes[from]!, to: shapes[to]!, after }))
  }
}
