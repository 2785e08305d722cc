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

/** What an ambiguous text asks: a date, or a number with this mark. */
type Question = Decimal | "date"

export class Notation {
  readonly given: Options
  readonly decimals: Evidence<Decimal> = new Evidence()
  /** Weaker than `decimals`: `1,234` is a whole number only if its comma separates thousands. */
  readonly decimalsIfWhole: Evidence<Decimal> = new Evidence()
  readonly dateOrders: Evidence<DateOrder> = new Evidence()
  private readonly answers = new Map<Question, Set<unknown>>()

  constructor(given: Options = {}) {
    this.given = given
  }

  /** The decimal separator for a number like `1.234` or `1,234`, which has only `mark`. */
  decimalFor(mark: Decimal): Decimal | undefined {
    return this.answer(mark)
  }

  /** The order for a date like `03/04/2025`. */
  dateOrder(): DateOrder | undefined {
    return this.answer("date")
  }

  /** Whether a text was read in a way that later cells have outdated. Only the texts since `forgetAnswers` count. */
  get hasMisread(): boolean {
    return [...this.answers].some(([question, given]) => given.size > 1 || !given.has(this.infer(question)))
  }

  forgetAnswers(): void {
    this.answers.clear()
  }

  private answer<A>(question: Question): A {
    const answer = this.infer(question)
    this.answers.set(question, (this.answers.get(question) ?? new Set()).add(answer))
    return answer as A
  }

  private infer(question: Question): Decimal | DateOrder | undefined {
    return question === "date" ? this.dateOrders.unanimous : this.inferDecimal(question)
  }

  private inferDecimal(mark: Decimal): Decimal | undefined {
    if (this.decimals.isMixed) return undefined
    const preferred = mark === "point" && this.given.prefersPoint === true ? mark : undefined
    return this.decimals.unanimous ?? preferred ?? this.decimalsIfWhole.unanimous
  }
}
