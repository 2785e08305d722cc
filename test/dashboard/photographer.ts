import { join } from "node:path"
import type { Page } from "playwright-core"

/** Returns a function that saves a screenshot in the folder `WEFT_SCREENSHOTS`, if that is set. */
export const photographer = (tab: Page) => async (name: string) => {
  const folder = process.env["WEFT_SCREENSHOTS"]
  if (folder !== undefined) await tab.screenshot({ path: join(folder, `${name}.png`) })
}
