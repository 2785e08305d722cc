/**
 * Lets a benchmark measure latencies instead of the machine. An idle virtual processor stops, and to wake it can take longer
 * than a message. So each processor gets a loop with the scheduling policy for idle time (`SCHED_IDLE`): every process of
 * the benchmark interrupts it at once.
 *
 * Linux shares the processors between sessions (`autogroup`), and the loops would use up the share of this one. So the
 * session has priority until the loops end, if this user may set it.
 */
import { fork } from "node:child_process"
import { writeFileSync } from "node:fs"
import { availableParallelism } from "node:os"

/** Runs `use` while each processor has a loop. */
export const awake = async <A>(use: () => Promise<A>): Promise<A> => {
  const loops = Array.from({ length: availableParallelism() }, () =>
    fork(import.meta.filename, { execPath: "chrt", execArgv: ["--idle", "0", process.execPath, "--no-warnings"] })
  )
  try {
    return await use()
  } finally {
    await Promise.all(loops.map((loop) => new Promise((ended) => loop.once("exit", ended).disconnect())))
  }
}

/** From -20, the highest priority, to 19. */
const setSessionNice = (nice: number): void => {
  try {
    writeFileSync("/proc/self/autogroup", `${nice}`)
  } catch {
    // This user may not set it, or the system has no such groups.
  }
}

/** Pauses after 50 ms to notice that the parent has ended. */
const loop = (): void => {
  const until = performance.now() + 50
  while (performance.now() < until);
  setImmediate(loop)
}

if (process.argv[1] === import.meta.filename) {
  process.once("disconnect", () => {
    setSessionNice(0)
    process.exit()
  })
  setSessionNice(-20)
  loop()
}
