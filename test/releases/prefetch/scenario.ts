/** A worker that prefetches, beside one of the last release that knows nothing of that. */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { closeSync, openSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { Effect } from "effect"
import { expect, it, type TestContext } from "vitest"
import { Backends } from "@weft/backends"
import { Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { current, type Release, releases, under } from "../Release.ts"
import { siteOf } from "../scenarios.ts"
import { kinds } from "./work.ts"

const earlier = releases.find(({ name }) => name === "b393aac0d")!

interface Start {
  readonly n: number
  readonly number: number
  readonly isPrefetched: boolean
}

const startWorker = (test: TestContext, release: Release, args: ReadonlyArray<string>) => {
  const file = join(siteOf(test).folder, "starts")
  const log = openSync(file, "a")
  const child = spawn(process.execPath, [join(import.meta.dirname, "worker.ts"), ...args], {
    ...under(release),
    stdio: ["ignore", "ignore", "inherit", log]
  })
  closeSync(log)
  const closed = once(child, "close")
  const kill = async () => {
    child.kill("SIGKILL")
    await closed
  }
  test.onTestFinished(kill)
  const starts = (): Array<Start> =>
    readFileSync(file, "utf8")
      .split("\n")
      .slice(0, -1)
      .map((line) => JSON.parse(line))
  return { starts, isDead: () => (child.signalCode ?? child.exitCode) !== null }
}

type Worker = ReturnType<typeof startWorker>

const pause = Effect.sleep(50)

const play = Effect.fnUntraced(function* (test: TestContext, url: string, kind: string, fate: "live" | "die") {
  const old = startWorker(test, earlier, [url, kind, "live"])
  const workers: Array<Worker> = []
  const startsOf = (some: ReadonlyArray<Worker>) => some.flatMap(({ starts }) => starts())
  const ran = () => new Set(startsOf([old, ...workers]).map(({ n }) => n))
  let total = 0
  /** Keeps up a backlog for so long, and waits until it has run. */
  const feedUntil = Effect.fnUntraced(function* (isDone: () => boolean) {
    while (!isDone()) {
      expect(old.isDead()).toBe(false)
      if (total - ran().size > 1_000) yield* pause
      else
        yield* Tx.transact(
          Effect.forEach(
            Array.from({ length: 250 }, () => total++),
            kinds[kind]!.put
          )
        )
    }
    yield* until(() => ran().size === total, { pause })
  })

  yield* feedUntil(() => old.starts().length > 0)
  if (fate === "live") {
    const [worker, before] = [startWorker(test, current, [url, kind, fate]), old.starts().length]
    workers.push(worker)
    // Workers that compete for tuples don't prefetch.
    const hasPrefetched = () => worker.starts().filter((each) => each.isPrefetched || kind === "tuples").length > 200
    yield* feedUntil(() => hasPrefetched() && old.starts().length > before)
    const starts = startsOf([old, worker])
    expect(starts.length).toBe(total)
    return expect(starts.filter(({ number }) => number !== 1)).toEqual([])
  }

  const hasHitHeldWork = () => {
    const started = new Set(startsOf(workers).map(({ n }) => n))
    return old.starts().some(({ n, number }) => number > 1 && !started.has(n))
  }
  while (!hasHitHeldWork()) {
    workers.push(startWorker(test, current, [url, kind, fate]))
    yield* feedUntil(workers.at(-1)!.isDead)
    // What was cut off runs again.
    const { n } = workers.at(-1)!.starts().at(-1)!
    yield* until(() => old.starts().some((start) => start.n === n), { pause })
  }
  const started = new Set(startsOf(workers).map(({ n }) => n))
  expect(old.starts().filter(({ n, number }) => started.has(n) && number === 1)).toEqual([])
  expect(new Set(old.starts().map(({ n }) => n)).size).toBe(old.starts().length)
})

/** A worker prefetches tuples only while it is alone. So the released one starts after its death. */
const takeOverTuples = Effect.fnUntraced(function* (test: TestContext, url: string) {
  const worker = startWorker(test, current, [url, "tuples", "die"])
  let total = 0
  while (!worker.isDead()) {
    const more = Array.from({ length: total - worker.starts().length > 1_000 ? 0 : 250 }, () => total++)
    yield* Effect.andThen(Tx.transact(Effect.forEach(more, kinds["tuples"]!.put)), pause)
  }
  const started = new Set(worker.starts().map(({ n }) => n))
  const last = worker.starts().at(-1)!.n
  const old = startWorker(test, earlier, [url, "tuples", "live"])
  const ranByOld = () => old.starts().map(({ n }) => n)
  yield* until(() => ranByOld().includes(last) && new Set([...started, ...ranByOld()]).size === total, { pause })
  expect(old.starts().filter(({ n, number }) => started.has(n) && number === 1)).toEqual([])
  expect(new Set(ranByOld()).size).toBe(ranByOld().length)
})

export const prefetchTests = (address: () => string): void => {
  const run = (test: TestContext, kind: string, fate: "live" | "die") => {
    const url = `${address()}main`
    const played = kind === "tuples" && fate === "die" ? takeOverTuples(test, url) : play(test, url, kind, fate)
    const program = played as Effect.Effect<void, unknown>
    return Effect.runPromise(Effect.provide(program, Store.layer(Backends.layer(url))))
  }
  for (const kind of Object.keys(kinds)) {
    it(`all ${kind} run once, while the new code prefetches beside b393aac0d`, (test) => run(test, kind, "live"))
    it(`b393aac0d runs the ${kind} that the new code held when it was killed`, (test) => run(test, kind, "die"))
  }
}
