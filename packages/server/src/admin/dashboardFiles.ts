/** The files of the dashboard, with their paths and content types. `Dashboard.ts` serves them. */
import * as Effect from "effect/Effect"
import { builtDashboard } from "./builtDashboard.ts"

interface DashboardFile {
  readonly path: "/" | "/dashboard.js"
  readonly contentType: string
  readonly text: string
}

/** The files to serve. */
export const dashboardFiles: Effect.Effect<ReadonlyArray<DashboardFile>> = Effect.map(
  Effect.promise(builtDashboard),
  ({ html, script }) => [
    { path: "/", contentType: "text/html; charset=utf-8", text: html },
    { path: "/dashboard.js", contentType: "text/javascript; charset=utf-8", text: script }
  ]
)
