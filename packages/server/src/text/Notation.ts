/** Knows how one column writes its numbers and dates: from options, or else from those cells that leave no doubt. */

export type Decimal = "point" | "comma"
export type DateOrder = "dmy" | "mdy"

export interface Conventions {
  readonly decimal?: Decimal | undefined
  readonly dateOrder?: DateOrder | undefined
  /** The zone of times that name none: `Europe/Berlin`, `UTC` or `+01:00`. */
  readonly timeZone?: string | undefined
}

export interface Options extends Conventions {
  /**
   * Whether `1.234` is a fraction unless the column shows otherwise. True for JSON, a command line and a file that is
   * separated by commas.
   */
  readonly prefersPoint?: boolean | undefined
}

/** What the cells have shown so far. */
class Evidence<A> {
  private first: A | undefined
  isMixed = false

  add(seen: A): void {
    this.first ??= seen
    this.isMixed ||= seen !== this.first
  }

  get unanimous(): A | undefined {
    return this.isMixed ? undefined : this.first
  }
}

export type DateSeparator = "-" | "/" | "."

/** What an ambiguous text asks: a number with this mark, or a date with this separator. */
type Question = Decimal | DateSeparator

export class Notation {
  readonly given: Options
  readonly decimals: Evidence<Decimal> = new Evidence()
  /** Weaker than `decimals`: `1,234` is a whole number only if its comma separates thousands. */
  readonly decimalsIfWhole: Evidence<Decimal> = new Evidence()
  readonly dateOrders: Evidence<DateOrder> = new Evidence()
  /** Those of the dates that have shown an order. `31.01.2025` says nothing of `03/04/2025`, which has another source. */
  readonly dateSeparators: Set<DateSeparator> = new Set()
  private readonly answers = new Map<Question, Set<unknown>>()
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

  /** The decimal separator for a number like `1.234` or `1,234`, which has only `mark`. */
  decimalFor(mark: Decimal): Decimal | undefined {
    return this.answer(mark)
  }

  /** The order for a date like `03/04/2025`. */
  dateOrderFor(separator: DateSeparator): DateOrder | undefined {
    return this.answer(separator)
  }

  /** Whether a text was read in a way that later cells have outdated. Only the texts since `forgetAnswers` count. */
  get hasMisread(): boolean {
    return (
      [...this.answers].some(([question, given]) => given.size > 1 || !given.has(this.infer(question))) ||
      this.fields.values().some(({ hasMisread }) => hasMisread)
    )
  }

  forgetAnswers(): void {
    this.answers.clear()
    for (const field of this.fields.values()) field.forgetAnswers()
  }

  private answer<A>(question: Question): A {
    const answer = this.infer(question)
    this.answers.set(question, (this.answers.get(question) ?? new Set()).add(answer))
    return answer as A
  }

  private infer(question: Question): Decimal | DateOrder | undefined {
    if (question === "point" || question === "comma") return this.inferDecimal(question)
    return this.dateSeparators.has(question) ? this.dateOrders.unanimous : undefined
  }

  private inferDecimal(mark: Decimal): Decimal | undefined {
    if (this.decimals.isMixed) return undefined
    const preferred = mark === "point" && this.given.prefersPoint === true ? mark : undefined
    return this.decimals.unanimous ?? preferred ?? this.decimalsIfWhole.unanimous
  }
}
