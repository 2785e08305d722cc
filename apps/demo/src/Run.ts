/** One run of the program with the given options: texts, workers, and optional kills and renames. */
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { withoutPassword } from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"
import { Build, type Event } from "./Build.ts"
import { type Draw, drawing } from "./draw.ts"
import { Fleet } from "./Fleet.ts"
import { LEASE } from "./Batches.ts"
import { type Progress, total } from "./Progress.ts"
import { Renamer } from "./Renamer.ts"
import { Workers } from "./Worker.ts"

export interface Asked {
  readonly root: string
  /** Paths below `root` where the search starts. An empty one means all of `root`. */
  readonly starts: ReadonlyArray<string>
  /** URL of the store, for worker processes. */
  readonly store: string
  /** Number of fibers that index, in each process. */
  readonly workers: number
  /** Number of worker processes. 0: this process does the work. */
  readonly processes: number
  /** Worker processes that run already, because the store is on them. */
  readonly nodes?: Fleet | undefined
  /** Number of processes to kill, and of directories to move, during the run. */
  readonly kills: number
  readonly renames: number
  readonly seed: number
  /** The share of the files that is indexed before a kill. Without it, a kill comes at a random moment. */
  readonly killAt?: number | undefined
  /** The lease of the worker processes. Default: `LEASE`. */
  readonly leaseMillis?: number | undefined
  /** Called with the owner of the run that this one waits for. */
  readonly onWait?: ((owner: string) => void) | undefined
}

export const leaseMillis = Duration.toMillis(LEASE)

/** Maximum delay of a random kill after its victim was seen working, in milliseconds. */
const KILL_DELAY_MILLIS = 400

/** Worker processes need a store that several processes can open. */
export class NotShared extends Schema.TaggedError<NotShared>()("NotShared", { message: Schema.String }) {}

/** A run whose progress can be read at any time. */
export class Run {
  readonly build: Build
  private readonly asked: Asked
  private readonly renamer: Renamer
  private fleet: Fleet | undefined
  /** Kills before the run restarted. */
  private killsBefore = 0

  constructor(asked: Asked) {
    this.asked = asked
    this.fleet = asked.nodes
    const { kills, renames, root, starts } = asked
    const draw = drawing(asked.seed)
    this.renamer = new Renamer(root, starts, draw)
    const kill: Event = (isIdle) => Effect.as(this.kill(draw, isIdle), [])
    const rename: Event = () => this.renamer.move()
    this.build = new Build({
      root,
      starts,
      owner: `process ${process.pid}`,
      onWait: asked.onWait,
      workers: (run) => this.startWorkers(run),
      events: shuffled(draw, [
        ...Array.from({ length: kills }, () => kill),
        ...Array.from({ length: renames }, () => rename)
      ])
    })
  }

  /** Runs once and returns the final figures. */
  get execute() {
    return Effect.gen({ self: this }, function* () {
      const { processes, store } = this.asked
      if (processes > 0 && (yield* Store).capabilities.reach === "process") {
        const message = `processes cannot share the store ${withoutPassword(store)}: leave --processes and --kill out, or name a file or a Redis server`
        return yield* new NotShared({ message })
      }
      yield* this.build.run
      return yield* this.now
    })
  }

  /** The current figures. */
  get now(): Effect.Effect<Progress, never, Store> {
    return Effect.gen({ self: this }, function* () {
      const { doneBy, filesDone, filesTotal, startedMillis, takenOver, words } = this.build
      const { stats } = (yield* Store).engine
      const members = (this.fleet?.members ?? []).map((member) => ({
        ...member,
        ...total([member.pid, ...member.dead].map((pid) => doneBy.get(pid)))
      }))
      const isAlone = members.length === 0
      const sum = (of: "commits" | "conflicts") => members.reduce((all, { tally }) => all + tally[of], 0)
      const millis = yield* Clock.currentTimeMillis
      return {
        filesDone,
        filesTotal,
        words,
        commits: isAlone ? stats.commits : sum("commits"),
        conflicts: isAlone ? stats.localConflicts + stats.foreignConflicts : sum("conflicts"),
        seconds: startedMillis === 0 ? 0 : (millis - startedMillis) / 1000,
        members,
        kills: this.killsBefore + (this.fleet?.kills ?? 0),
        renames: this.renamer.renames,
        takenOver
      }
    })
  }

  private readonly kill = Effect.fnUntraced({ self: this }, function* (this: Run, draw: Draw, isIdle: () => boolean) {
    const {
      asked: { killAt },
      build
    } = this
    while (build.filesDone < build.filesTotal * (killAt ?? 0) && !isIdle()) yield* Effect.sleep(2)
    yield* this.fleet?.killOne(draw, isIdle, killAt === undefined ? KILL_DELAY_MILLIS : 0) ?? Effect.void
  })

  private startWorkers(run: string) {
    const { nodes, processes, root, store, workers } = this.asked
    if (nodes !== undefined)
      return Effect.andThen(
        Effect.sync(() => nodes.begin(run)),
        Effect.never
      )
    if (processes === 0) return new Workers(root, run).forever(workers)
    this.killsBefore += this.fleet?.kills ?? 0
    this.fleet = new Fleet(
      { root, fibers: workers, leaseMillis: this.asked.leaseMillis ?? leaseMillis },
      Array.from({ length: processes }, () => store)
    )
    this.fleet.begin(run)
    return this.fleet.work
  }
}

const shuffled = <A>(draw: Draw, all: Array<A>): ReadonlyArray<A> => {
  for (let i = all.length - 1; i > 0; i--) {
    const j = draw(i + 1)
    ;[all[i], all[j]] = [all[j]!, all[i]!]
  }
  return all
}
