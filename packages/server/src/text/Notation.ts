/** Knows how one column writes its values: from options, or else from those cells that leave no doubt. */

export type Decimal = "point" | "comma"
export type DateOrder = "dmy" | "mdy" | "ymd"
export type TimeUnit = "s" | "ms" | "us" | "ns"

export interface Conventions {
  readonly decimal?: Decimal | undefined
  readonly dateOrder?: DateOrder | undefined
  /** The first of the hundred years that a year of two digits may mean. */
  readonly firstYear?: number | undefined
  /** The unit of a time or a duration that is only a number. */
  readonly timeUnit?: TimeUnit | undefined
  /** The zone of times that name none: `Europe/Berlin`, `UTC` or `+01:00`. */
  readonly timeZone?: string | undefined
}

export interface Options extends Conventions {
  /**
   * Whether `1.234` is a fraction unless the column shows otherwise. True for JSON, a command line and a file that is
   * separated by commas.
   */
  readonly prefersPoint?: boolean | undefined
  /** Whether the column makes a field of a value without a Schema. Then JSON of several types makes it text. */
  readonly hasOneType?: boolean | undefined
  /** For an edit: gets the times of the observed value, which are known to be milliseconds. */
  readonly storedTimes?: Set<number> | undefined
  /** For an edit: the zone in which a day without a time begins. Default: UTC. */
  readonly zoneOfDays?: string | undefined
}

/**
 * What the cells of a column can show.
 *
 * - `decimalIfWhole` is weaker than `decimal`: `1,234` is a whole number only if its comma separates thousands.
 * - A date separator is shown by a date that shows an order. `31.01.2025` says nothing of `03/04/2025`.
 * - `type` and `isJson` are those of cells without a Schema.
 * - `escapes` and `isBare` say that a table has a cell `\N`, or one without quotes.
 */
type Topic = "decimal" | "decimalIfWhole" | "dateOrder" | DateSeparator | "currency" | "isMillis" | OfTables
type OfTables = "type" | "isJson" | "mayBeList" | "isNoList" | `spelling of ${number}` | "escapes" | "isBare"

export type DateSeparator = "-" | "/" | "."

/** The cells of the column disagree. */
export const mixed: unique symbol = Symbol.for("@weft/server/text/mixed")

export class Notation {
  readonly given: Options
  private readonly shown = new Map<Topic, unknown>()
  private readonly first = new Map<Topic, unknown>()
  /** The topics on which a reading depends. */
  private readonly asked = new Set<Topic>()
  private isOutdated = false
  /** Those of the fields of JSON, by their name at any depth. The Schema bounds their number. */
  private readonly fields = new Map<string, Notation>()
  private root: Notation = this

  constructor(given: Options = {}) {
    this.given = given
  }

  /** A field of JSON is a column of its own. */
  ofField(name: string): Notation {
    let field = this.root.fields.get(name)
    if (field === undefined) {
      field = new Notation(this.given)
      field.root = this.root
      this.root.fields.set(name, field)
    }
    return field
  }

  show(topic: Topic, seen: unknown): void {
    const before = this.shown.get(topic)
    if (before === seen || before === mixed) return
    if (before === undefined) this.first.set(topic, seen)
    this.shown.set(topic, before === undefined ? seen : mixed)
    this.isOutdated ||= this.asked.has(topic)
  }

  /** Returns what all cells so far agree on, `mixed`, or `undefined` if none has shown it. */
  ask(topic: Topic): unknown {
    this.asked.add(topic)
    return this.shown.get(topic)
  }

  /** Whether the cells disagree, and this is not what the first one has shown. */
  isOdd(topic: Topic, seen: unknown): boolean {
    return this.shown.get(topic) === mixed && this.first.get(topic) !== seen
  }

  /** Whether a text was read in a way that later cells may have outdated. Only the texts since `forgetAnswers` count. */
  get hasMisread(): boolean {
    return this.isOutdated || this.fields.values().some(({ hasMisread }) => hasMisread)
  }

  forgetAnswers(): void {
    this.asked.clear()
    this.isOutdated = false
    for (const field of this.fields.values()) field.forgetAnswers()
  }
}
