/** `weft chaos`: starts a cluster on this machine, lets its processes, network and disks fail, and checks the data. */
import * as Console from "effect/Console"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Option from "effect/Option"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as RaftChaos from "@weft/backends/testing/RaftChaos"
import { reportPage } from "./chaosReport.ts"
import { duration, json, refuse, whole } from "./common.ts"
import { table } from "./output.ts"
import { progress } from "./progress.ts"

const runChaos = (options: Omit<RaftChaos.Options, "directory" | "consistency">, parent: string | undefined) =>
  Effect.gen(function* () {
    const fs = yield* FileSystem.FileSystem
    const directory = yield* fs.makeTempDirectoryScoped({ prefix: "weft-chaos-", directory: parent })
    const showProgress = yield* progress("seconds", Math.round(options.millis! / 1000))
    yield* Effect.forkScoped(Effect.repeat(showProgress(1), Schedule.spaced("1 second")))
    return yield* Effect.promise((signal) =>
      RaftChaos.chaos({ ...options, directory, consistency: "linearizable", signal })
    )
  }).pipe(Effect.scoped)

const summaryOf = ({ counts, faults, newLeaderMillis, operations }: RaftChaos.Report): string =>
  `${table(Object.entries(faults).map(([fault, times]) => ({ fault, times })))}

Operations: ${operations} acknowledged, ${counts.refused} refused, ${counts.unknown} without a response.${
    newLeaderMillis.kills === 0
      ? ""
      : `\nNew leader after a kill: within ${newLeaderMillis.median} ms in half of the cases, at most ${newLeaderMillis.longest} ms.`
  }`

export const chaos = Command.make(
  "chaos",
  {
    time: duration("time", "How long faults happen. The last one may take a minute longer. Default: 10 minutes"),
    nodes: whole("nodes", "Nodes of the cluster", 3, 9),
    seed: Flag.Int("seed").pipe(
      Flag.withDescription("Chooses the faults and operations. Default: a random one"),
      Flag.optional
    ),
    dir: Flag.Directory("dir").pipe(
      Flag.withDescription("Where the nodes write, to test another disk. Default: the folder for temporary files"),
      Flag.optional
    ),
    report: Flag.String("report").pipe(
      Flag.withDescription("Also writes a web page with plots to this file"),
      Flag.optional
    ),
    json
  },
  Effect.fnUntraced(function* ({ dir, json, nodes, report, time, ...options }) {
    const seed = Option.isSome(options.seed) ? options.seed.value : yield* Random.nextIntBetween(1, 1_000_000)
    if (!json) yield* Console.error(`Seed ${seed}`)
    const millis = Duration.toMillis(Option.getOrElse(time, () => Duration.minutes(10)))
    const found = yield* runChaos({ seed, nodes, millis }, Option.getOrUndefined(dir))
    if (Option.isSome(report)) {
      const fs = yield* FileSystem.FileSystem
      yield* fs.writeFileString(report.value, reportPage(found, `${nodes} nodes, seed ${seed}`))
    }
    const { timeline: _, ...rest } = found
    yield* Console.log(json ? JSON.stringify({ seed, ...rest }) : summaryOf(found))
    if (found.wrong.length > 0) return yield* refuse(`The data is wrong: ${found.wrong.join("; ")}`)
    if (!json) yield* Console.log("Nothing that was acknowledged is lost, nothing counts twice, and no read was stale.")
  })
).pipe(
  Command.withDescription(
    "Tests a new cluster on this machine with faults, and checks its data. Touches no other store"
  )
)
