/** Runs the command line in the process of a test. */
import * as NodeServices from "@effect/platform-node/NodeServices"
import * as ConfigProvider from "effect/ConfigProvider"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Runtime from "effect/Runtime"
import * as Sink from "effect/Sink"
import * as Stdio from "effect/Stdio"
import * as Command from "effect/cli/Command"
import { weft } from "../../src/cli/weft.ts"

export interface Result {
  readonly printed: string
  readonly errors: string
  readonly exitCode: number
}

/** Removes the notice that a store is slow to open, which a busy machine may cause. */
export const withoutWait = (errors: string): string => errors.replace(/^Waiting for .* \.\.\.\n/gm, "")

/** Runs `weft` in this process, with these environment variables. Calls `onPrint` before each line that it prints. */
export const runWeft =
  (environment: Readonly<Record<string, string>>, onPrint = (): void => {}, isTerminal = false) =>
  async (...args: ReadonlyArray<string>): Promise<Result> => {
    const out: Array<string> = []
    const err: Array<string> = []
    const console: Console.Console = {
      ...globalThis.console,
      log: (...texts: ReadonlyArray<unknown>) => {
        onPrint()
        out.push(`${texts.join(" ")}\n`)
      },
      error: (...texts: ReadonlyArray<unknown>) => void err.push(`${texts.join(" ")}\n`)
    }
    const exit = await Command.runWith(weft, { version: "test" })(args).pipe(
      Effect.provideService(Console.Console, console),
      Effect.provide(
        Layer.mergeAll(
          NodeServices.layer,
          ConfigProvider.layer(ConfigProvider.fromEnvRecord(environment)),
          // Replaces the `Stdio` of `NodeServices`.
          Stdio.layerTest({
            stdoutIsTerminal: Effect.succeed(isTerminal),
            stdout: () =>
              Sink.forEach((text) =>
                Effect.sync(() => void out.push(typeof text === "string" ? text : new TextDecoder().decode(text)))
              )
          })
        )
      ),
      Effect.runPromiseExit
    )
    let exitCode = 0
    Runtime.defaultTeardown(exit as Exit.Exit<void, unknown>, (code) => void (exitCode = code))
    return { printed: out.join("").trimEnd(), errors: withoutWait(err.join("")), exitCode }
  }
