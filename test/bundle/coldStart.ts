/** Limits the modules that a short program loads from the built packages. Each costs a cold start about a millisecond. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { Project } from "./Project.ts"

/** Prints the address of each module that the process loads. */
const tracer = `import { registerHooks } from "node:module"
registerHooks({ load: (url, context, next) => (console.log(url), next(url, context)) })`

interface Limit {
  readonly title: string
  /** Arguments of `node`. */
  readonly run: ReadonlyArray<string>
  /** The most modules whose address matches each pattern. */
  readonly modules: ReadonlyArray<readonly [RegExp, max: number]>
}

/** Nothing listens at the address, so the program ends as soon as it has loaded the store and tries to connect. */
const addsJob = `import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { subscribe } from "node:diagnostics_channel"
import { DJobs, Store } from "@weft/domain"
import * as Backends from "@weft/backends/Backends"
subscribe("net.client.socket", () => process.exit(0))
const store = Store.layer(Backends.layer("redis://127.0.0.1:1"))
await DJobs.make("mails", { value: Schema.String }).add("a").pipe(Effect.provide(store), Effect.runPromise)`

/** Prints the frame of Weft in which a wrong call fails. */
const throws = `import { DMap } from "@weft/domain"
try { DMap.make("users") } catch ({ stack }) { console.log(stack.split("\\n")[1]) }`

const weft = /\/@weft\//
const effect = /\/effect\/dist\//

export const checkColdStart = async (project: Project): Promise<boolean> => {
  const file = (name: string, text: string): string => {
    writeFileSync(join(project.folder, name), text)
    return join(project.folder, name)
  }
  const limits: ReadonlyArray<Limit> = [
    {
      title: "a program that adds a job on Redis",
      run: [file("addsJob.js", addsJob)],
      modules: [
        [weft, 70],
        [effect, 190],
        [/\/redis\/dist|@redis\/(?!client)|\/@effect\/|node:sqlite/, 0]
      ]
    },
    {
      title: "weft --help",
      run: [join(project.folder, "node_modules/@weft/server/dist/node/src/weft.js"), "--help"],
      modules: [
        [weft, 165],
        [effect, 260],
        [/^file:.*(StoreServer|[cC]haos|observability|HttpServer|effect\/dist\/workflow)/, 0]
      ]
    }
  ]
  const traced = [process.execPath, "--import", file("tracer.js", tracer)]
  const mapped = [process.execPath, "--enable-source-maps", file("throws.js", throws)]
  let isOk = await project.check("a stack trace of joined files names the source", mapped, [["", /src.*DMap\.ts:/]])
  for (const { modules, run, title } of limits) {
    const lines = await project.run([...traced, ...run])
    const counts = modules.map(([pattern, max]) => ({ pattern, max, n: lines.filter((l) => pattern.test(l)).length }))
    const failures = lines.filter((line) => line.startsWith("Command failed"))
    const excess = counts.filter(({ max, n }) => n > max).map(({ max, n, pattern }) => `${pattern}: ${n}, not ${max}`)
    const problems = [...failures, ...excess]
    const head = `${problems.length === 0 ? "ok    " : "FAILED"} ${title} loads ${counts[0]!.n} modules of Weft`
    console.log([head, ...problems].join("\n         "))
    isOk &&= problems.length === 0
  }
  return isOk
}
