/**
 * The clock of a simulation, and the queue of callbacks that run at a given time: a binary heap, ordered by time and
 * then by order of scheduling.
 *
 * The simulation has its own heap because it is faster: a prototype ran at 692 times real time, with Effect's TestClock
 * and fibers only at 83 times. Time is a whole number of microseconds since the start of the run. Callbacks due in the
 * same microsecond run in the order in which they were scheduled, so a run depends only on its seed.
 */
import { invariant } from "./invariant.ts"

/** A scheduled callback. */
export type Task = () => void

export class EventQueue {
  /** Simulated time in microseconds. */
  now = 0
  /** Number of callbacks that have run (the "steps" in reports). */
  steps = 0
  private times: Array<number> = []
  /** Sequence number of each callback. The earlier of two with the same time runs first. */
  private orders: Array<number> = []
  private tasks: Array<Task> = []
  private order = 0

  /** Runs `task` at `now + delayMicros`. A delay of 0 means after everything that is due now. Cost O(log pending). */
  after(delayMicros: number, task: Task): void {
    this.at(this.now + (delayMicros > 0 ? Math.floor(delayMicros) : 0), task)
  }

  /** Runs `task` at an absolute time, which must not be in the past. */
  at(time: number, task: Task): void {
    invariant(time >= this.now, "nothing is scheduled in the past", () => `${time} < ${this.now}`)
    const { orders, tasks, times } = this
    const order = this.order++
    let hole = tasks.length
    times.push(time)
    orders.push(order)
    tasks.push(task)
    while (hole > 0) {
      const parent = (hole - 1) >> 1
      // A new callback never precedes an earlier one of the same time, so it moves up only past later times.
      if ((times[parent] as number) <= time) break
      times[hole] = times[parent] as number
      orders[hole] = orders[parent] as number
      tasks[hole] = tasks[parent] as Task
      hole = parent
    }
    times[hole] = time
    orders[hole] = order
    tasks[hole] = task
  }

  /** Runs the earliest callback. Returns false if there is none, or if it is due after `until`. */
  step(until: number): boolean {
    if (this.tasks.length === 0 || (this.times[0] as number) > until) return false
    const task = this.tasks[0] as Task
    this.now = this.times[0] as number
    this.removeFirst()
    this.steps++
    task()
    return true
  }

  /** Runs everything due up to `until` (inclusive), then sets the clock to it. */
  run(until: number): void {
    while (this.step(until)) {
      // `step` does the work.
    }
    if (this.now < until) this.now = until
  }

  private removeFirst(): void {
    const { orders, tasks, times } = this
    const time = times.pop() as number
    const order = orders.pop() as number
    const task = tasks.pop() as Task
    const size = tasks.length
    if (size === 0) return
    let hole = 0
    for (;;) {
      let child = 2 * hole + 1
      if (child >= size) break
      const right = child + 1
      if (right < size && this.precedes(right, times[child] as number, orders[child] as number)) child = right
      if (!this.precedes(child, time, order)) break
      times[hole] = times[child] as number
      orders[hole] = orders[child] as number
      tasks[hole] = tasks[child] as Task
      hole = child
    }
    times[hole] = time
    orders[hole] = order
    tasks[hole] = task
  }

  private precedes(at: number, time: number, order: number): boolean {
    const other = this.times[at] as number
    return other < time || (other === time && (this.orders[at] as number) < order)
  }
}
