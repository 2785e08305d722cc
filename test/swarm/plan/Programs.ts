/**
 * Generates the random operations and steps of one swarm plan. It uses only the plan's subset of the model's rows
 * (`kinds/Kind.ts`) and of `shapes`, the types of control-flow steps.
 */
import type { Dice } from "../kinds/arguments.ts"
import type { Row } from "../kinds/Kind.ts"
import { type KindName, kinds } from "../kinds/kinds.ts"
import { type Operation, rowOf, type Step, type Steps } from "./Plan.ts"

export const shapes = ["sleep", "fail", "die", "hook", "nested", "concurrent", "interrupted", "orElse"] as const

const maxDepth = 2

type RowsByKind = ReadonlyArray<ReadonlyArray<Pick<Operation, "on" | "row">>>
type Test = (row: Row) => boolean

export const runsAlone: Test = ({ runsOnly }) => runsOnly === undefined || runsOnly === "alone"
export const joins: Test = ({ runsOnly }) => runsOnly === undefined || runsOnly === "inTransaction"
export const isQuery: Test = (row) => joins(row) && !row.isWrite && row.mayWait !== true

const possibleRows = ({ hasNulls }: Dice, on: KindName): Array<string> =>
  Object.keys(kinds[on].rows).filter((row) => !(hasNulls && rowOf({ on, row }).needsUniqueValues))

export class Programs {
  private readonly dice: Dice
  /** A row that occurs several times is drawn more often. */
  private readonly rowsByKind: RowsByKind
  private readonly shapes: ReadonlyArray<(typeof shapes)[number]>
  private readonly viewed: ReadonlyArray<Operation>
  private readonly drawn: Array<Operation> = []
  private readonly repeatChance: number
  private readonly shapeChance: number

  /** With `isBroad`, it has all rows. */
  constructor(dice: Dice, names: ReadonlyArray<KindName>, isBroad: boolean) {
    this.dice = dice
    this.rowsByKind = names.map((on) => {
      const { staples, rows } = kinds[on]
      const possible = possibleRows(dice, on)
      const chosen = dice.subset(possible, isBroad ? 1 : dice.pick([0.3, 0.6, 1]))
      const moreStaples = dice.times(chosen.length >> 3, chosen.length >> 1, () => dice.pick(staples))
      // One write is much more common than the others. If it removes data, the collection is often empty.
      const common = dice.pick(possible.filter((row) => rows[row]!.isWrite || staples.includes(row)))
      const repeats = dice.times(0, isBroad ? 2 : chosen.length + 2, () => common)
      return ["contents", ...chosen, ...staples, ...moreStaples, ...repeats].map((row) => ({ on, row }))
    })
    this.shapes = dice.subset(shapes, dice.pick([0.3, 0.6, 1]))
    this.shapeChance = dice.pick([0.15, 0.3, 0.5])
    this.repeatChance = dice.pick([0, 0.2, 0.5])
    this.viewed = dice.chance(0.4) ? dice.times(1, 2, () => this.operation(isQuery)) : []
  }

  isPossible({ on, row }: Pick<Operation, "on" | "row">): boolean {
    return possibleRows(this.dice, on).includes(row)
  }

  operationOf(on: KindName, row: string): Operation {
    const args = rowOf({ on, row }).args.map(({ draw }) => draw(this.dice))
    return { is: "operation", id: this.dice.fresh(), on, row, args }
  }

  operation(test: Test, rowsByKind = this.reachableRows()): Operation {
    const { dice } = this
    // Only a read that is repeated finds its range in a cache, or in its own transaction.
    const recent = this.drawn.slice(-4).filter((each) => isQuery(rowOf(each)) && test(rowOf(each)))
    if (recent.length > 0 && dice.chance(this.repeatChance)) return { ...dice.pick(recent), id: dice.fresh() }
    const choices = rowsByKind
      .map((rows) => rows.filter((each) => test(rowOf(each))))
      .filter(({ length }) => length > 0)
    if (choices.length === 0) return this.operationOf("map", "contents")
    const { on, row } = dice.pick(dice.pick(choices))
    this.drawn.push(this.operationOf(on, row))
    return this.drawn.at(-1)!
  }

  /** Reads one collection in all ways that need no argument: its contents, its size, its indexes and so on. */
  survey(): Steps {
    const { on } = this.dice.pick(this.reachableRows())[0]!
    return possibleRows(this.dice, on)
      .filter((row) => isQuery(rowOf({ on, row })) && rowOf({ on, row }).args.length === 0)
      .map((row) => this.operationOf(on, row))
  }

  steps(test: Test, min: number, max: number, depth = 0): Steps {
    return this.dice.times(min, max, () => this.step(test, depth))
  }

  private reachableRows(): RowsByKind {
    const home = this.dice.confinement()
    return home === undefined ? this.rowsByKind : this.rowsByKind.filter(([row]) => row!.on === home.on)
  }

  /** Two branches on one collection. */
  private rivals(test: Test): Steps {
    const rows = this.dice.pick(this.reachableRows())
    const staples = rows.filter(({ on, row }) => row === "contents" || kinds[on].staples.includes(row))
    const chosen = [this.dice.pick([rows, staples])]
    return [this.branch(test, chosen), this.branch(test, chosen)]
  }

  /** The pause lets another branch run between its operations. */
  private branch(test: Test, rows: RowsByKind): Step {
    const pause: Step = { is: "sleep", millis: this.dice.pick([0, 1, 5]) }
    return {
      is: "nested",
      steps: [this.operation(test, rows), pause, ...this.dice.times(0, 2, () => this.operation(test, rows))]
    }
  }

  private step(test: Test, depth: number): Step {
    const { dice } = this
    if (this.viewed.length > 0 && dice.chance(0.25))
      return { ...dice.pick(this.viewed), id: dice.fresh(), isViewed: true }
    if (this.shapes.length === 0 || depth === maxDepth || !dice.chance(this.shapeChance)) return this.operation(test)
    const hook = (): Steps => (this.shapes.includes("hook") ? dice.subset([{ is: "hook", id: dice.fresh() }]) : [])
    const inner = (min = 1) => [...hook(), ...this.steps(test, min, 3, depth + 1)]
    const failure = (chance: number) => dice.subset([{ is: dice.pick(["fail", "die"] as const) }], chance)
    const is = dice.pick(this.shapes)
    switch (is) {
      case "sleep":
        return { is, millis: dice.pick([0, 1, 3, 10, 70]) }
      case "fail":
      case "die":
        return dice.chance(0.4) ? { is } : this.operation(test)
      case "hook":
        return { is, id: dice.fresh() }
      case "nested":
        return { is, steps: [...inner(), ...failure(0.4)] }
      case "concurrent":
        // The checker tries each order of the branches, so an inner step has only two.
        return {
          is,
          steps: depth === 0 && dice.chance(0.5) ? inner(2) : this.rivals(test)
        }
      case "interrupted":
        return { is, millis: dice.pick([0.5, 2, 6]), steps: inner() }
      case "orElse":
        return {
          is,
          steps: [...inner(), ...(dice.chance(0.6) ? [{ is: "retry" } as const] : failure(0.3))],
          others: [...inner(), ...failure(0.3)]
        }
    }
  }
}
