/** Real processes lose no update on a file. */
import { join } from "node:path"
import { it } from "@effect/vitest"
import { Effect } from "effect"
import { directory } from "../effect/stores.ts"
import { check } from "./lostUpdates.ts"

it.live("three processes lose no update on a file", () =>
  Effect.flatMap(directory, (folder) => check(`file:${join(folder, "bank.weft")}`))
)
