/** A list of waiters in the order of their arrival. Each can leave in O(1), however many wait. */

/** The position of one waiter. */
export interface Position<A> {
  readonly value: A
  previous: Position<A> | undefined
  next: Position<A> | undefined
  isListed: boolean
}

export class WaitList<A> {
  length = 0
  private first: Position<A> | undefined = undefined
  private last: Position<A> | undefined = undefined

  push(value: A): Position<A> {
    const position: Position<A> = { value, previous: this.last, next: undefined, isListed: true }
    if (this.last === undefined) this.first = position
    else this.last.next = position
    this.last = position
    this.length++
    return position
  }

  /** Removes and returns the first waiter. */
  shift(): A | undefined {
    const { first } = this
    if (first !== undefined) this.remove(first)
    return first?.value
  }

  /** Does nothing if the waiter has left already. */
  remove(position: Position<A>): void {
    if (!position.isListed) return
    const { next, previous } = position
    if (previous === undefined) this.first = next
    else previous.next = next
    if (next === undefined) this.last = previous
    else next.previous = previous
    position.isListed = false
    position.previous = position.next = undefined
    this.length--
  }

  /** Whether a waiter is one of the first `count`. Cost: O(count). */
  isAmongFirst(position: Position<A>, count: number): boolean {
    let at = this.first
    for (let i = 0; i < count && at !== undefined; i++, at = at.next) if (at === position) return true
    return false
  }
}
