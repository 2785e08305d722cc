/**
 * The command `weft serve`. It serves a store to clients over TCP until it is stopped, and on request also a web
 * page and metrics over HTTP.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Command from "effect/cli/Command"
import { IsCommand } from "@weft/backends/internal"
import { showStoreError } from "../common.ts"
import { options } from "./serveOptions.ts"

const jsonLogs = Logger.layer([Logger.withConsoleError(Logger.formatJson)])

export const serve = Command.make("serve", options, (given) =>
  Effect.promise(() => import("./serving.ts")).pipe(
    Effect.flatMap(({ run }) => run(given)),
    Effect.scoped,
    // A server keeps running, so it may be a node of a Raft cluster.
    Effect.provideService(IsCommand, false),
    Effect.provide(given.json ? jsonLogs : Layer.empty),
    showStoreError
  )
).pipe(Command.withDescription("Serves a store to clients"))
