import type { Fiber } from "effect"
import type { SchedulerDispatcher } from "effect/Scheduler"
import { Sim } from "../../../../testing/Sim.ts"

/** Far more operations of fibers than any scenario needs. */
const maxOperations = 2_000_000

/** A busy loop lets almost no simulated time pass. So this simulation stops all fibers after too many operations. */
export class LimitedSim extends Sim {
  onLimit = () => {}
  private operations = 0

  override shouldYield(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    return ++this.operations > maxOperations || super.shouldYield(fiber)
  }

  override makeDispatcher(): SchedulerDispatcher {
    const { flush, scheduleTask } = super.makeDispatcher()
    return {
      flush,
      scheduleTask: (task, priority) =>
        this.operations > maxOperations ? this.onLimit() : scheduleTask(task, priority)
    }
  }
}
