/** `npm run migrate`: rewrites the invoices of the first version, while the service runs. You can run it again. */
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import { Effect } from "effect"
import { Migrations } from "@weft/domain"
import { invoices } from "./data.ts"
import { storeLayer } from "./store.ts"

Migrations.migrate(invoices).pipe(
  Effect.flatMap(({ rewritten }) => Effect.log(`Invoices rewritten: ${rewritten}. No old ones remain.`)),
  Effect.provide(storeLayer),
  NodeRuntime.runMain
)
