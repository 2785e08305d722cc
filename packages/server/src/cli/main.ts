/**
 * Runs the program `weft`: parses the arguments, runs the command that they name, and sets the exit code. `../weft.ts`
 * loads it.
 */
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import * as NodeServices from "@effect/platform-node/NodeServices"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Runtime from "effect/Runtime"
import * as Command from "effect/cli/Command"
import { withoutPassword } from "@weft/backends/Backends"
import { builtVersion } from "./builtVersion.ts"
import { weft } from "./weft.ts"

/**
 * Hides passwords in a message for stderr. The parser's error repeats an argument that it does not expect, and that may
 * be an address with a password.
 */
const hidePasswords = (part: unknown): unknown =>
  process.argv
    .flatMap((argument) => /\w+:\/\/.*/s.exec(argument) ?? [])
    .reduce((text, address) => {
      if (typeof text !== "string") return text
      const hidden = () => withoutPassword(address)
      return text.replaceAll(address, hidden).replaceAll(JSON.stringify(address).slice(1, -1), hidden)
    }, part)

const main = Command.run(weft, { version: builtVersion() }).pipe(
  Effect.provide(NodeServices.layer),
  Effect.provideService(Console.Console, {
    ...console,
    error: (...parts) => console.error(...parts.map(hidePasswords))
  }),
  // Only results go to stdout.
  Effect.provideService(Logger.LogToStderr, true)
)

/** The exit code of a program that a signal has ended. */
const interrupted = 130

/** Exits with 0 if a signal has stopped `weft serve`. Otherwise systemd and others would report each planned stop. */
const teardown: Runtime.Teardown = (exit, onExit) =>
  Runtime.defaultTeardown(exit, (code) => onExit(code === interrupted && process.argv[2] === "serve" ? 0 : code))

NodeRuntime.runMain(main, { teardown })
