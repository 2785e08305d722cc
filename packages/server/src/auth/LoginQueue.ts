/**
 * Limits how many checks of logins run concurrently. After a server restarts, all browser clients connect together.
 * Without a limit, their lookups would queue in the application's database until their clients have given up, and each
 * retry would add another lookup. Here they wait instead, and the clients' addresses are served round-robin.
 *
 * A `Lane` is not suitable: it would refuse calls that wait for long, and would count a lookup as ended when its client
 * has disconnected.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import type * as Scope from "effect/Scope"

/** The time limit of a check grows by at most this factor. */
const maxTimeoutFactor = 4

type Start = () => void

export class LoginQueue {
  private readonly maxLogins: number
  private readonly timeoutMillis: number
  private readonly scope: Scope.Scope
  /** The queue of each address, in the order in which they are served. None is empty. */
  private readonly queues = new Map<string, Set<Start>>()
  private running = 0
  /**
   * A lookup that has timed out may still load the database, and slow down later lookups. So each timeout doubles the
   * time limit of later checks.
   */
  private timeoutFactor = 1

  /** The end of `scope` interrupts all checks. */
  constructor(maxLogins: number, timeoutMillis: number, scope: Scope.Scope) {
    this.scope = scope
    this.maxLogins = maxLogins
    this.timeoutMillis = timeoutMillis
  }

  /**
   * Runs a check when its address is next. Returns `None` if it has run for too long. A check that has begun
   * keeps its permit if the caller is interrupted, because the application's lookup may be a Promise, which can't be
   * interrupted.
   */
  run<A, E>(address: string, check: Effect.Effect<A, E>): Effect.Effect<Option.Option<A>, E> {
    const timed = Effect.raceFirst(Effect.asSome(check), Effect.andThen(this.awaitTimeout(), Effect.succeedNone))
    return Effect.contextWith((context: Context.Context<never>) =>
      Effect.callback<Option.Option<A>, E>((resume) => {
        const start = () => {
          // Without the yield, thousands of checks that end immediately would each start the next one on the same
          // stack.
          const fiber = Effect.runForkWith(context)(Effect.andThen(Effect.yieldNow, timed))
          fiber.addObserver((exit) => {
            this.running--
            this.startNext()
            if (this.running === 0 && Exit.isSuccess(exit) && Option.isSome(exit.value)) this.timeoutFactor = 1
            resume(exit)
          })
          Fiber.runIn(fiber, this.scope)
        }
        this.queues.set(address, (this.queues.get(address) ?? new Set<Start>()).add(start))
        this.startNext()
        return Effect.sync(() => this.dequeue(address, start))
      })
    )
  }

  private startNext(): void {
    if (this.running >= this.maxLogins || this.queues.size === 0) return
    const [address, queue] = this.queues.entries().next().value!
    const start = queue.values().next().value!
    this.dequeue(address, start)
    if (this.queues.delete(address)) this.queues.set(address, queue)
    this.running++
    start()
  }

  private dequeue(address: string, start: Start): void {
    const queue = this.queues.get(address)
    if (queue?.delete(start) === true && queue.size === 0) this.queues.delete(address)
  }

  private awaitTimeout(): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      for (let periods = 0; periods < this.timeoutFactor; periods++) yield* Effect.sleep(this.timeoutMillis)
      this.timeoutFactor = Math.min(maxTimeoutFactor, 2 * this.timeoutFactor)
    })
  }
}
