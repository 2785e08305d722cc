/**
 * Builds the dashboard from its sources in the repository. The build replaces this module by one that has the result
 * (`scripts/release/embedded.ts`). So a published package reads no file, and a bundle contains the dashboard.
 */
import { existsSync } from "node:fs"

export const builtDashboard = async (): Promise<{ readonly html: string; readonly script: string }> => {
  const builder = URL.parse("../../dashboard/bundle.ts", import.meta.url)
  if (builder !== null && existsSync(builder)) return (await import(builder.href)).bundle()
  throw new Error("This bundle was built from Weft's sources, so it lacks the dashboard. Bundle the built packages")
}
